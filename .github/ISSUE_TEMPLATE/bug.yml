name: Bug report
description: chaosctl gave a wrong verdict or number, crashed, or did not do what its documentation says.
body:
  - type: markdown
    attributes:
      value: This report is public, so remove your secrets. To report a vulnerability, follow SECURITY.md instead.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
    validations:
      required: true
  - type: textarea
    id: experiment
    attributes:
      label: The experiment file
      description: Paste the whole file, or name the built-in experiment. A run keeps a copy in `results/NAME/latest/experiment.toml`.
      render: toml
    validations:
      required: true
  - type: input
    id: seed
    attributes:
      label: The seed
      description: With the file and the seed, we can repeat a simulation exactly. It is in `results/NAME/latest/run.json`. Write "none" if no run started.
    validations:
      required: true
  - type: textarea
    id: output
    attributes:
      label: The command and its whole output
      render: console
    validations:
      required: true
  - type: input
    id: versions
    attributes:
      label: Versions
      description: The output of `chaosctl --version`, your version of Python, and your operating system.
    validations:
      required: true
