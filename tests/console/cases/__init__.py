"""The tests of the console, one module for each state of the cluster or part of the console."""
