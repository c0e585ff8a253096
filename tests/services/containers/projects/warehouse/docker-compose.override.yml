services:
  server:
    ports: ["8080:80", "5678:5678"]
