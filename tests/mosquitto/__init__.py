"""What works with mosquitto works with Highwater: most cases run against both."""
