"""The part of the state that forwarding needs: the receivers, and the marks of what each one lacks."""
