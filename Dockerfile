# chaosctl in a container, which starts Compose projects through the socket of the engine.
# See docs/your-application.md.
ARG DOCKER_IMAGE=docker:cli
ARG PYTHON_IMAGE=python:3.12-slim

FROM $DOCKER_IMAGE AS docker

FROM $PYTHON_IMAGE
COPY --from=docker /usr/local/bin/docker /usr/local/bin/
COPY --from=docker /usr/local/libexec/docker/cli-plugins /usr/local/libexec/docker/cli-plugins
COPY . /usr/src/chaosctl
# With pytest and the two usual HTTP clients, most scenarios run without an image of their own.
RUN python3 -m pip install --no-cache-dir "/usr/src/chaosctl[compose]" pytest requests httpx
# The containers of a project reach chaosctl through Unix sockets in this folder, so the engine must have it too.
VOLUME /tmp
ENTRYPOINT ["python3", "-m", "chaosctl"]
