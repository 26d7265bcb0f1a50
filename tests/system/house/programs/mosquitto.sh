#!/usr/bin/env bash
# A device of two programs: mosquitto_pub connects for each message, and mosquitto_sub only listens, as a lamp does.
name=$1
login=(-h "$2" -u "$3" -P "$4" -t "house/$name/count" -q 1)
{
  mosquitto_sub "${login[@]}" --keepalive 15 -F 'got %p'
  echo "mosquitto_sub has ended with status $?"
} &
for ((number = 1; ; number++)); do
  timeout 5 mosquitto_pub "${login[@]}" -m "$number" && echo "acked $number"
  sleep 0.5
done
