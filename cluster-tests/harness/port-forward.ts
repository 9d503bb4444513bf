/** A running `skein port-forward`, and clients for its ports. */
import { spawn, type ChildProcessWithoutNullStreams } from 'node:child_process'
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { buffer } from 'node:stream/consumers'
import { SKEIN, until } from '../../scripts/daemon-process.ts'
import { at } from '../../src/base/assert.ts'

export class PortForward implements Disposable {
  ports: readonly number[] = []
  errors = ''
  readonly #child: ChildProcessWithoutNullStreams

  private constructor(line: string, env: object) {
    this.#child = spawn(SKEIN, ['port-forward', ...line.split(' ')], {
      env: { ...process.env, ...env },
    })
    this.#child.stderr.on('data', (chunk: Buffer) => (this.errors += chunk.toString()))
    this.#child.stdout.once('data', (chunk: Buffer) => {
      this.ports = [...chunk.toString().matchAll(/127\.0\.0\.1:(\d+)/g)].map(([, n]) => Number(n))
    })
  }

  /** @param env selects the daemon */
  static async start(line: string, env: object): Promise<PortForward> {
    const forward = new PortForward(line, env)
    await until('the ports to open', () =>
      forward.ports.length > 0 ? Promise.resolve(true) : Promise.reject(new Error(forward.errors)),
    )
    return forward
  }

  connect(index = 0): Socket {
    return connect({ host: '127.0.0.1', port: at(this.ports, index), allowHalfOpen: true })
  }

  /** Sends `input`, closes that direction, and returns all that the server sends. */
  exchange(input: string | Uint8Array, index = 0): Promise<Buffer> {
    return buffer(this.connect(index).end(input))
  }

  /** Waits for an HTTP server to answer, and returns its page. */
  page(index = 0): Promise<string> {
    return until('a page', async () => {
      const response = String(await this.exchange('GET / HTTP/1.0\r\n\r\n', index))
      return response.includes('200 OK') && response
    })
  }

  /** Makes a connection that must be reset, and waits for the reason to be printed. */
  async expectFailure(reason: RegExp, index = 0): Promise<void> {
    await once(this.connect(index).resume(), 'error')
    await until(String(reason), () =>
      reason.test(this.errors) ? Promise.resolve(true) : Promise.reject(new Error(this.errors)),
    )
  }

  /** Presses Ctrl-C, and returns the exit code. */
  async stop(): Promise<unknown> {
    this.#child.kill('SIGINT')
    return (await once(this.#child, 'exit'))[0]
  }

  [Symbol.dispose](): void {
    this.#child.kill('SIGKILL')
  }
}
