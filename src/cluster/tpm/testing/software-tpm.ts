/** A TPM for tests: swtpm on a Unix socket in a temporary directory, without a resource manager. */
import { execFile, spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { until } from '../../../base/testing/until.ts'

export class SoftwareTpm implements AsyncDisposable {
  readonly directory: string
  readonly #socket: string
  #child: ChildProcess | undefined

  private constructor(directory: string) {
    this.directory = directory
    this.#socket = join(directory, 'socket')
  }

  /** Starts a new TPM, with its own seed. */
  static async create(): Promise<SoftwareTpm> {
    const tpm = new SoftwareTpm(await mkdtemp(join(tmpdir(), 'skein-swtpm-')))
    await tpm.powerOn()
    return tpm
  }

  get tcti(): string {
    return `swtpm:path=${this.#socket}`
  }

  /** The variables that make a daemon run with `--unlock-tpm` on this TPM. */
  get daemonEnvironment(): Record<string, string> {
    return { SKEIN_UNLOCK_TPM: 'true', TPM2TOOLS_TCTI: this.tcti }
  }

  async powerOn(): Promise<void> {
    const control = `${this.#socket}.ctrl`
    const args = [
      '--tpm2',
      '--flags=not-need-init,startup-clear',
      `--tpmstate=dir=${this.directory}`,
      `--log=file=${this.directory}/log,level=2`,
      `--server=type=unixio,path=${this.#socket}`,
      `--ctrl=type=unixio,path=${control}`,
    ]
    const child = spawn('swtpm', ['socket', ...args], { stdio: 'ignore' })
    this.#child = child
    // The sockets' files exist before swtpm listens on them.
    await until(async () => child.exitCode !== null || (await this.#isAnswering()))
    if (child.exitCode !== null) throw new Error(`swtpm exited with code ${child.exitCode}`)
  }

  #isAnswering(): Promise<boolean> {
    return this.run('getcap', 'handles-transient').then(
      () => true,
      () => false,
    )
  }

  /** Stops the TPM without an orderly shutdown. Its PCRs are reset when it starts again. */
  async cutPower(): Promise<void> {
    const child = this.#child
    this.#child = undefined
    if (child?.kill('SIGKILL') === true) await once(child, 'exit')
    for (const path of [this.#socket, `${this.#socket}.ctrl`]) await rm(path, { force: true })
  }

  async reboot(): Promise<void> {
    await this.cutPower()
    await this.powerOn()
  }

  /** Makes the TPM hang until its power is cut. */
  freeze(): void {
    this.#child?.kill('SIGSTOP')
  }

  /** Runs `tpm2_COMMAND` on this TPM and returns its output. */
  async run(command: string, ...args: readonly string[]): Promise<string> {
    const argv = [`--tcti=${this.tcti}`, ...args]
    return (await promisify(execFile)(`tpm2_${command}`, argv, { cwd: this.directory })).stdout
  }

  /** Changes a PCR, as the firmware does when it measures a boot component. */
  async extend(pcr: number): Promise<void> {
    await this.run('pcrextend', `${pcr}:sha256=${'ab'.repeat(32)}`)
  }

  /** Returns the bytes of all commands and responses so far. */
  async traffic(): Promise<Buffer> {
    const lines = (await readFile(join(this.directory, 'log'), 'utf8')).match(/^(?: \w\w)+ ?$/gm)
    return Buffer.from(lines?.join('').replaceAll(' ', '') ?? '', 'hex')
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.cutPower()
    await rm(this.directory, { recursive: true, force: true })
  }
}
