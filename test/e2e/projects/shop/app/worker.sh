trap 'exit 0' TERM
psql --command "INSERT INTO starts VALUES ('$(cat /app/version)')"
sleep 10000 &
wait
