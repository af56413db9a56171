# The image of patroni.yaml.
FROM postgres:15-bookworm
RUN apt-get update && apt-get install -y --no-install-recommends patroni python3-etcd haproxy && rm -r /var/lib/apt/lists
