"""What the operations of clients did to registers, queues, logs and locks."""
