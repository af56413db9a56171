#!/bin/sh
# A POST adds its body as a guest. Every request lists the guests.
printf 'Content-Type: text/plain\r\n\r\n'
if [ "$REQUEST_METHOD" = POST ]; then
  name=$(head -c "$CONTENT_LENGTH")
  echo "INSERT INTO guests (name) VALUES (:'name')" | psql --quiet --set name="$name"
fi
psql --tuples-only --no-align --command "SELECT 'Guests: ' || coalesce(string_agg(name, ', ' ORDER BY id), 'none') FROM guests"
