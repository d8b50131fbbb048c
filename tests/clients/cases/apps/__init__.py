"""Real applications, each against brokers of its own."""
