/**
 * A guest's inputs and results, and the folder through which the host and guest communicate. The
 * host writes `command`, `modules`, `writable`, `system` and the scripts; the guest writes
 * `status`.
 */
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

/** The kind of guest: User Mode Linux (`uml`) is fast and has IPVS; `qemu` also has nftables. */
export type GuestKind = 'uml' | 'qemu'

/** A command to run in a disposable kernel. */
export interface GuestRun {
  readonly tier: GuestKind
  readonly command: readonly string[]
  /** Defaults to this process's working directory. */
  readonly cwd?: string
  /** Defaults to {@link TIMEOUT_MS}. */
  readonly timeoutMs?: number
  /** Defaults to {@link MEMORY_MIB}. */
  readonly memoryMib?: number
  /**
   * Kernel modules to load before the command runs. Modules that load on demand need not be listed.
   */
  readonly modules?: readonly string[]
  /** Host folders that the guest can modify. Changes anywhere else are private to the guest. */
  readonly writable?: readonly string[]
  readonly environment?: Readonly<Record<string, string>>
  /** A Debian root folder to boot with systemd instead of this machine's files. Requires `qemu`. */
  readonly system?: string
}

/** The command's exit status and output. */
export interface GuestResult {
  readonly status: number
  readonly stdout: string
  readonly stderr: string
}

/**
 * The default timeout. It is generous because a guest can run ten times slower when the host is
 * busy.
 */
export const TIMEOUT_MS = 300_000
export const MEMORY_MIB = 1_024

/** The guest hung, panicked or failed to start. */
export class GuestError extends Error {
  override readonly name = 'GuestError'
}

/** The folder shared between host and guest. It is removed on disposal. */
export class ControlFolder implements Disposable {
  readonly path = mkdtempSync(join(tmpdir(), 'skein-guest-'))

  constructor(run: GuestRun, scripts: readonly string[]) {
    this.write('command', commandScript(run))
    this.write('modules', joinLines(run.modules ?? []))
    this.write('writable', joinLines(run.writable ?? []))
    this.write('system', run.system ?? '')
    for (const script of scripts) {
      // Write the script instead of copying it, so that it is executable whatever its mode in the
      // checkout.
      this.write(script, readFileSync(join(import.meta.dirname, script), 'utf8'))
    }
  }

  file(name: string): string {
    return join(this.path, name)
  }

  write(name: string, text: string): void {
    writeFileSync(this.file(name), text, { mode: 0o755 })
  }

  /** Returns a file's contents, or '' if it does not exist. */
  read(name: string): string {
    return existsSync(this.file(name)) ? readFileSync(this.file(name), 'utf8') : ''
  }

  /** The command's exit status, or undefined if the guest did not get that far. */
  get status(): number | undefined {
    const text = this.read('status').trim()
    return text === '' ? undefined : Number(text)
  }

  [Symbol.dispose](): void {
    rmSync(this.path, { recursive: true, force: true })
  }
}

function joinLines(list: readonly string[]): string {
  return list.map((line) => `${line}\n`).join('')
}

function commandScript(run: GuestRun): string {
  const { cwd = run.system === undefined ? process.cwd() : '/', environment = {} } = run
  const exports = Object.entries(environment).map(
    ([name, value]) => `export ${name}=${shellQuote(value)}`,
  )
  const command = run.command.map((word) => shellQuote(word)).join(' ')
  return joinLines([`cd ${shellQuote(cwd)} || exit 125`, ...exports, `exec ${command}`])
}

/** Quotes an argument for the shell. */
function shellQuote(word: string): string {
  return `'${word.replaceAll("'", `'\\''`)}'`
}
