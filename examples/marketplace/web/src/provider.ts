// A mock of the payment provider. It declines the card `declined`, and reports every other payment with a webhook.

import { createHmac } from "node:crypto";
import type { IncomingMessage, ServerResponse } from "node:http";
import { json } from "node:stream/consumers";

export async function provide(request: IncomingMessage, response: ServerResponse, gateway: string, secret: string) {
  const respond = (status: number, body: object) => void response.writeHead(status).end(JSON.stringify(body));
  if (request.method === "GET") return respond(200, { status: "succeeded" });

  const { card, metadata } = (await json(request)) as { card?: string; metadata?: object };
  if (card === "declined") return respond(402, { error: "declined" });
  const id = request.headers["idempotency-key"];
  respond(200, { id });
  if (request.url !== "/v1/payments") return;

  const body = JSON.stringify({ id, type: "payment.succeeded", data: { id, metadata } });
  const now = Math.floor(Date.now() / 1000);
  const signature = createHmac("sha256", secret).update(`${now}.${body}`).digest("hex");
  const headers = { "content-type": "application/json", "stripe-signature": `t=${now},v1=${signature}` };
  await fetch(`${gateway}/v1/hooks/payments`, { method: "POST", headers, body });
}
