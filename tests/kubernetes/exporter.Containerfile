# Stands for the exporter's official image, with Debian's build of it. promtool checks the chart's rules.
ARG BASE
FROM $BASE
RUN apt-get update && \
    DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends prometheus-redis-exporter promtool
ENTRYPOINT ["prometheus-redis-exporter"]
