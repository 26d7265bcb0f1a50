"""Switches off each guard around PySyncObj, and shows that a checker then notices the hazard."""
