// An API hands each payment to BullMQ. Usage: jobs.js api PORT | worker
const http = require("http");
const { Queue, Worker } = require("bullmq");
const Redis = require("ioredis");

const connection = { host: "127.0.0.1", port: Number(process.env.REDIS_PORT) };
const [role, port] = process.argv.slice(2);

if (role === "api") {
  const queue = new Queue("payments", { connection }).on("error", () => {});
  const server = http.createServer(async (request, response) => {
    if (request.method === "POST") {
      await queue.add("charge", { key: request.url.split("/").pop() }).catch(() => (response.statusCode = 503));
    }
    response.end();
  });
  server.listen(Number(port), "127.0.0.1");
} else {
  const store = new Redis({ ...connection, maxRetriesPerRequest: null }).on("error", () => {});
  const timers = { lockDuration: 2000, stalledInterval: 2000, maxStalledCount: 10 };
  new Worker("payments", (job) => store.sadd("paid", job.data.key), { connection, ...timers }).on("error", () => {});
}
