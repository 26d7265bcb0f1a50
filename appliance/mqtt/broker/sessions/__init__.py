"""The broker without I/O: it takes bytes, time and confirmations, and gives bytes and changes. Loop thread only."""
