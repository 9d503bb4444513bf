/** A private Ethernet for guests, in a network namespace that disappears with this process. */
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { SYSTEM_PATH } from '../../../src/base/testing/system-path.ts'

const PREFIX = '10.235.0'
/** The namespace's own address, which is the guests' default gateway. It forwards nothing. */
export const GATEWAY = `${PREFIX}.254`

export interface Port {
  /** Counts from 1. */
  readonly number: number
  readonly tap: string
  readonly address: string
  readonly mac: string
}

export class GuestNetwork implements Disposable {
  /** The command prefix that runs a program on this network. */
  readonly inside: readonly string[]
  readonly #release: () => void
  #ports = 0

  private constructor(pid: number | undefined, release: () => void) {
    this.inside = ['nsenter', `--net=/proc/${pid}/ns/net`]
    this.#release = release
  }

  static async create(): Promise<GuestNetwork> {
    // The holder exits when its input is closed.
    const holder = spawn('unshare', ['--net', 'cat'], { stdio: ['pipe', 'pipe', 'inherit'] })
    holder.stdin.write('\n')
    await once(holder.stdout, 'readable')
    if (holder.stdout.read() === null) throw new Error('cannot create a network namespace')
    const network = new GuestNetwork(holder.pid, () => holder.stdin.end())
    network.#ip('link add br0 up type bridge')
    network.#ip(`address add ${GATEWAY}/24 dev br0`)
    return network
  }

  addPort(): Port {
    this.#ports += 1
    const number = this.#ports
    const tap = `tap${number}`
    this.#ip(`tuntap add ${tap} mode tap`)
    this.#ip(`link set ${tap} master br0 up`)
    const mac = `52:54:00:00:00:${number.toString(16).padStart(2, '0')}`
    return { number, tap, address: `${PREFIX}.${number}`, mac }
  }

  #ip(command: string): void {
    const [program = '', ...args] = [...this.inside, 'ip', ...command.split(' ')]
    execFileSync(program, args, { env: { PATH: SYSTEM_PATH } })
  }

  [Symbol.dispose](): void {
    this.#release()
  }
}
