# Build in the root of the checkout:  docker build -f deploy/Dockerfile -t raftkv:3.1.0 .
# See docs/operations/docker.md.

FROM python:3.14-slim AS build
# Further packages, for example "gcsfs" for backups to Google Cloud Storage. The extra "sftp" adds backups over SFTP.
ARG EXTRAS=tls,s3
ARG PACKAGES=
COPY . /src
RUN python -m venv /opt/raftkv && /opt/raftkv/bin/pip install --no-cache-dir "/src[${EXTRAS}]" ${PACKAGES}

FROM python:3.14-slim
RUN groupadd --gid 10001 raftkv \
    && useradd --uid 10001 --gid 10001 --home-dir /var/lib/raftkv --no-create-home --shell /usr/sbin/nologin raftkv \
    && install -d -o 10001 -g 10001 -m 0700 /var/lib/raftkv
COPY --from=build /opt/raftkv /opt/raftkv
ENV PATH=/opt/raftkv/bin:$PATH
# A number, so that Kubernetes can verify runAsNonRoot.
USER 10001:10001
WORKDIR /var/lib/raftkv
VOLUME /var/lib/raftkv
# The client, peer and admin ports.
EXPOSE 7001 7101 7201
ENTRYPOINT ["raftkv"]
# Mount a node's directory from `raftkv init` at /etc/raftkv. The data is below the volume's root, which may belong to
# root and hold lost+found.
CMD ["node", "--config", "/etc/raftkv/raftkv.toml", "--data-dir", "/var/lib/raftkv/data"]
