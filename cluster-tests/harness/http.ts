/** HTTP requests to published ports. Each request uses a new connection. */
import { get } from 'node:http'

/** Sends one GET request and returns the body. */
export function fetchText(host: string, port: number, timeoutMs = 3_000): Promise<string> {
  return new Promise((done, fail) => {
    const request = get({ host, port, agent: false, timeout: timeoutMs }, (response) => {
      let body = ''
      response.setEncoding('utf8')
      response.on('data', (chunk: string) => (body += chunk))
      response.on('end', () => done(body.trim()))
      response.on('error', fail)
    })
    request.on('timeout', () => request.destroy(new Error(`${host}:${port}: no answer in time`)))
    request.on('error', fail)
  })
}

/** Sends `count` requests and returns the distinct responses. */
export async function distinctResponses(
  host: string,
  port: number,
  count: number,
): Promise<Set<string>> {
  const seen = new Set<string>()
  for (let index = 0; index < count; index += 1) seen.add(await fetchText(host, port))
  return seen
}
