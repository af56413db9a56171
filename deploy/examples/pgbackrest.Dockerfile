# The image of pgbackrest.yaml.
FROM postgres:15-bookworm
RUN apt-get update && apt-get install -y --no-install-recommends pgbackrest ca-certificates && rm -r /var/lib/apt/lists
