"""Commands that run nodes on this machine, or examine and measure them."""
