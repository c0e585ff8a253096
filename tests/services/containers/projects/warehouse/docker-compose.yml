# The habits of an older project: MariaDB and RabbitMQ with logins of their own, `links`, an override file, and a
# one-off service that nobody waits for.
version: "3.8"
services:
  mysql:
    image: mariadb:10
    environment:
      - MYSQL_ROOT_PASSWORD=sesame-of-root
      - MYSQL_DATABASE=warehouse
      - MYSQL_USER=clerk
      - MYSQL_PASSWORD=sesame-of-clerk
  rabbit:
    image: rabbitmq:3
    hostname: rabbit
    environment:
      RABBITMQ_DEFAULT_USER: clerk
      RABBITMQ_DEFAULT_PASS: sesame-of-rabbit
      RABBITMQ_DEFAULT_VHOST: stock
    ports: ["5672:5672", "15672:15672"]
  db-init:
    image: mariadb:10
    command: mariadb -h mysql -u clerk -psesame-of-clerk warehouse -e "CREATE TABLE picks (id char(36) PRIMARY KEY)"
    depends_on: [mysql]
  server: &program
    image: python:3.11
    command: python3 /warehouse.py server
    configs: [{ source: settings, target: /settings.json }]
    volumes: ["./warehouse.py:/warehouse.py"]
    links: ["mysql:database", rabbit]
    tty: true
  picker:
    <<: *program
    command: python3 /warehouse.py picker
    scale: 2

configs:
  settings:
    content: '{"database": "sesame-of-clerk", "broker": "sesame-of-rabbit"}'
