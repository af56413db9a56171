FROM postgres:15 AS migrate
COPY migrations /migrations
ENTRYPOINT ["sh", "-c", "for file in /migrations/*.sql; do psql --set ON_ERROR_STOP=1 --file $file || exit 1; done"]

FROM postgres:15 AS worker
COPY app /app
STOPSIGNAL SIGTERM
ENTRYPOINT ["sh", "/app/worker.sh"]

FROM worker AS web
ENTRYPOINT ["sh", "/app/web.sh"]
