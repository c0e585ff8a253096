"""`[system] compose = "compose.yaml"`: takes the services of an experiment from a Compose project.

project.py reads the project, credentials.py finds its secrets, servers.py recognises its databases and brokers, and
services.py fills in `[system.services]`. starter.py writes experiments for a project. None of this needs a running
engine. `services/containers/` starts the containers.
"""
