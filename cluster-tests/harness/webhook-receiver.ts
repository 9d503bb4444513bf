/** A webhook receiver in its own process, so that it can run on a simulated host. */
import { spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { until } from '../../scripts/daemon-process.ts'

const PORT = 8065

const PROGRAM = `
  const { text } = require('node:stream/consumers')
  require('node:http')
    .createServer(async (request, response) => {
      console.log(await text(request))
      response.end()
    })
    .listen(${PORT}, process.argv[1], () => console.log('{"alerts":[]}'))
`

export interface ReceivedAlert {
  readonly id: string
  readonly status: 'firing' | 'resolved'
  readonly kind: string
  readonly subject: string
  readonly reporter?: string | undefined
}

export class WebhookReceiver implements Disposable {
  readonly origin: string
  /** The alerts of every JSON message so far, in order. */
  readonly alerts: ReceivedAlert[] = []
  readonly #child: ChildProcess

  private constructor(child: ChildProcess, host: string) {
    this.#child = child
    this.origin = `http://${host}:${PORT}`
  }

  /** `wrapper` is a prefix for the command, such as `TestHosts.inside(name)`. */
  static async start(host: string, wrapper: readonly string[] = []): Promise<WebhookReceiver> {
    const [file, ...args] = [...wrapper, process.execPath, '--eval', PROGRAM, host]
    const child = spawn(file, args, { stdio: ['ignore', 'pipe', 'inherit'] })
    const receiver = new WebhookReceiver(child, host)
    const lines = createInterface(child.stdout).on('line', (line) => {
      const { alerts, reporter } = JSON.parse(line) as Pick<ReceivedAlert, 'reporter'> &
        Pick<WebhookReceiver, 'alerts'>
      receiver.alerts.push(...alerts.map((alert) => ({ ...alert, reporter })))
    })
    await Promise.race([once(lines, 'line'), once(child, 'exit')])
    if (child.exitCode !== null) throw new Error(`the receiver on ${host} did not start`)
    return receiver
  }

  /** Waits for the first alert that has all the given fields. */
  untilReceived(expected: Partial<ReceivedAlert>, timeoutMs?: number): Promise<ReceivedAlert> {
    const matches = (alert: ReceivedAlert): boolean =>
      Object.entries(expected).every(([name, value]) => Reflect.get(alert, name) === value)
    const find = () => Promise.resolve(this.alerts.find(matches))
    return until(`the alert ${JSON.stringify(expected)}`, find, timeoutMs)
  }

  [Symbol.dispose](): void {
    this.#child.kill('SIGKILL')
  }
}
