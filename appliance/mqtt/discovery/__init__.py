"""Home Assistant's discovery messages: which topics hold states, and how their series are described."""
