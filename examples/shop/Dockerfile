FROM python:3.11
RUN python3 -c "import psycopg, redis" || pip install "psycopg[binary]" redis
WORKDIR /app
COPY shop.py .
