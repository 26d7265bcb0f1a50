"""Hashes of passwords from Mosquitto's files."""

from __future__ import annotations

MOSQUITTO_HASHES = {
    "sha512": "$6$tfmqbrJgve9FjDUy$"
    "d7zPLw2f5MOYg1oz9Wc05/PXr5ZgON+NVuRkQSsX01fv+QoIVsvVM/h1EsAi+yATUzk78aFR0XvjQmZqD07rOw==",
    "pbkdf2": "$7$101$wIXqmMoVvnJren7O$"
    "sC0wyHGQDNc7WpNxfTHrym959cDqSzMPDe9TRkp0oIoOnZDbLbNkiznU2iL7+PEyS8shZY+HS1AO5WBw701Lgw==",
    "argon2": "$argon2id$v=19$m=19456,t=2,p=1$MDEyMzQ1Njc4OWFiY2RlZg$"
    "vurdW2f3O8py4zzUgux1xeu+Wd0tX0HoImAX5BWJ1iy8npvCpbyt+6m35zNinPNH7w8cbSjxiyybkxgPaGP1Iw",
}
"""Hashes of `secret`. mosquitto_passwd 2.0.11 wrote the first two. The third has the form of Mosquitto 2.1."""
