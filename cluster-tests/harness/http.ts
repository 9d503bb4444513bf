/** HTTP requests to published ports. Each request uses a new connection. */
import { get } from 'node:http'

/** Sends one GET request and returns the body. */
export function fetchText(
  host: string,
  port: number,
  timeoutMs = 3_000,
  path = '/',
): Promise<string> {
  return new Promise((resolve, reject) => {
    const request = get({ host, port, path, agent: false, timeout: timeoutMs }, (response) => {
      let body = ''
      response.setEncoding('utf8')
      response.on('data', (chunk: string) => (body += chunk))
      response.on('end', () => resolve(body.trim()))
      response.on('error', reject)
    })
    request.on('timeout', () => request.destroy(new Error(`${host}:${port}: request timed out`)))
    request.on('error', reject)
  })
}

/** Sends `count` requests and returns the distinct responses. */
export async function distinctResponses(
  host: string,
  port: number,
  count: number,
): Promise<Set<string>> {
  const responses = new Set<string>()
  for (let index = 0; index < count; index += 1) responses.add(await fetchText(host, port))
  return responses
}
