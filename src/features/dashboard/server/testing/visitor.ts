/** Speaks the dashboard's protocol as a browser does, and can also forge headers. */
import { once } from 'node:events'
import { request as httpRequest, type IncomingHttpHeaders, type IncomingMessage } from 'node:http'
import { request as httpsRequest } from 'node:https'
import { buffer } from 'node:stream/consumers'
import { WebSocket } from 'ws'
import { until } from '../../../../base/testing/until.ts'

type Headers = Readonly<Record<string, string>>

export interface Answer {
  readonly status: number
  readonly headers: IncomingHttpHeaders
  readonly bytes: Buffer
  readonly text: string
  /** The last line of a JSON body. It is empty for any other body. */
  readonly json: Readonly<Record<string, unknown>>
}

export class Visitor {
  readonly origin: string
  /** The key or token in the link. */
  readonly key: string
  token = ''
  readonly #url: URL
  readonly #tls: object

  /** @param ca the certificate to trust, which must be valid for the link's host */
  constructor(link: string, ca?: string) {
    this.#url = new URL(link)
    this.origin = this.#url.origin
    this.key = this.#url.hash.replace('#key=', '')
    // Tests send other `Host` headers, from which Node would take the name to verify.
    this.#tls = { ca, servername: '' }
  }

  /** @throws if the link is refused */
  static async signedIn(link: string, ca?: string): Promise<Visitor> {
    const visitor = new Visitor(link, ca)
    const { status, text } = await visitor.signIn()
    if (status !== 200) throw new Error(`cannot sign in: ${text}`)
    return visitor
  }

  async signIn(key = this.key): Promise<Answer> {
    const answer = await this.send('POST', '/session', { Key: key })
    if (answer.status === 200) this.token = String(answer.json['Token'])
    return answer
  }

  get(path: string, headers: Headers = {}): Promise<Answer> {
    return this.send('GET', path, undefined, headers)
  }

  /** Sends `path` exactly as it is. A body that is not a string is sent as JSON. */
  async send(method: string, path: string, body?: unknown, headers: Headers = {}): Promise<Answer> {
    const request = (this.#url.protocol === 'https:' ? httpsRequest : httpRequest)({
      ...this.#tls,
      host: this.#url.hostname,
      port: this.#url.port,
      agent: false,
      method,
      path,
      headers: { Origin: this.origin, Authorization: `Bearer ${this.token}`, ...headers },
    })
    request.end(typeof body === 'string' ? body : JSON.stringify(body))
    const [response] = (await once(request, 'response')) as [IncomingMessage]
    const bytes = await buffer(response)
    const text = bytes.toString()
    const isJson = response.headers['content-type'] === 'application/json'
    const json = (isJson ? JSON.parse(text.trim().split('\n').at(-1) ?? '') : {}) as Answer['json']
    return { status: response.statusCode ?? 0, headers: response.headers, bytes, text, json }
  }

  /** @throws if the handshake is refused */
  async open(path: string, headers: Headers = {}): Promise<OpenSocket> {
    const protocols = ['skein', ...(this.token === '' ? [] : [this.token])]
    const options = { ...this.#tls, headers: { Origin: this.origin, ...headers } }
    const opened = new OpenSocket(new WebSocket(`${this.origin}${path}`, protocols, options))
    await once(opened.socket, 'open')
    return opened
  }
}

export class OpenSocket {
  readonly socket: WebSocket
  /** Resolves to the close code and the fields of the last text message. */
  readonly ended: Promise<Readonly<Record<string, unknown>>>
  /** The binary messages so far. */
  output = ''

  constructor(socket: WebSocket) {
    this.socket = socket
    let last = {}
    socket.on('message', (data: Buffer, isBinary) => {
      if (isBinary) this.output += data.toString()
      else last = JSON.parse(data.toString()) as object
    })
    this.ended = new Promise((resolve) =>
      socket.once('close', (code) => resolve({ code, ...last })),
    )
  }

  type(text: string): void {
    this.socket.send(Buffer.from(text))
  }

  waitFor(text: string): Promise<void> {
    return until(`the output "${text}"`, () => this.output.includes(text))
  }
}
