"""The parts of ../../streams-groups."""
