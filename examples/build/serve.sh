# httpd would ignore SIGTERM as PID 1, so the shell stays in that role and handles the signal.
trap 'exit 0' TERM INT
httpd -f -p "${PORT:-8000}" -h /app/www &
wait $!
