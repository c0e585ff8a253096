"""`[system] compose = "compose.yaml"`: takes the services of an experiment from a Compose project.

project.py reads the project, and image.py its images. credentials.py finds its secrets, safety.py its unsafe settings,
and servers.py its databases and brokers. entry.py finds who gets the requests, and remedies.py what to do about
unsafe services. derived.py makes a table for each service, from which services.py fills in `[system.services]`, and
starter.py writes experiments. None of this needs a running engine. `services/containers/` starts the containers.
"""
