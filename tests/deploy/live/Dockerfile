# A machine for the systemd unit. It has raftkv in /opt/raftkv already, because the machines have no network.
FROM python:3.14-slim
RUN apt-get update && apt-get install --yes --no-install-recommends systemd systemd-sysv dbus procps && : > /etc/machine-id
COPY --from=raftkv:3.1.0 /opt/raftkv /opt/raftkv
