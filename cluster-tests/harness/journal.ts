/** A real systemd-journald in a mount namespace of its own, which daemons can enter. */
import { spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { run, until } from '../../scripts/daemon-process.ts'

/** Hides the host's journal, its settings and its machine ID, which a container may lack. */
const SETUP = `set -e
mkdir -p /run/systemd /run/log
for directory in /run/systemd /run/log /var/log /etc/systemd; do
  mount -t tmpfs tmpfs $directory
done
echo 5ce15ce15ce15ce15ce15ce15ce15ce1 >/run/log/machine-id
mount --bind /run/log/machine-id /etc/machine-id
printf '[Journal]\\nReadKMsg=no\\nAudit=\\nForwardToWall=no\\n' >/etc/systemd/journald.conf
echo ready
exec cat`

export type JournalEntry = Readonly<Record<string, string | undefined>>

export class PrivateJournal {
  /** Keeps the namespace alive until its input ends. */
  readonly #holder: ChildProcess
  #journald: ChildProcess | undefined

  private constructor(holder: ChildProcess) {
    this.#holder = holder
  }

  /** Creates the namespace, in which journald is not running yet. */
  static async create(): Promise<PrivateJournal> {
    const holder = spawn('unshare', ['--mount', '--propagation=slave', 'sh', '-c', SETUP], {
      stdio: ['pipe', 'pipe', 'inherit'],
    })
    const [output] = (await Promise.race([
      once(holder.stdout, 'data'),
      once(holder, 'exit'),
    ])) as unknown[]
    if (String(output) !== 'ready\n') throw new Error('cannot create a namespace for journald')
    return new PrivateJournal(holder)
  }

  /** The prefix for a command that runs in the namespace. */
  get wrapper(): readonly string[] {
    return ['nsenter', ...this.#enter]
  }

  get #enter(): readonly string[] {
    return [`--target=${this.#holder.pid}`, '--mount']
  }

  async start(): Promise<void> {
    const args = [...this.#enter, '/lib/systemd/systemd-journald']
    this.#journald = spawn('nsenter', args, { stdio: 'ignore' })
    const { pid } = this.#journald
    await until('journald to start', async () => (await this.entries(`_PID=${pid}`)).length > 0)
  }

  async stop(): Promise<void> {
    const journald = this.#journald
    this.#journald = undefined
    if (journald?.kill() === true) await once(journald, 'exit')
  }

  /** Returns the entries that match, as in `CONTAINER_NAME=web`. */
  async entries(match: string): Promise<JournalEntry[]> {
    const { stdout } = await run('nsenter', [
      ...this.#enter,
      'journalctl',
      '-a',
      '-o',
      'json',
      match,
    ])
    const lines = stdout.split('\n').filter((line) => line.startsWith('{'))
    return lines.map((line) => JSON.parse(line) as JournalEntry)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop()
    this.#holder.stdin?.end()
  }
}
