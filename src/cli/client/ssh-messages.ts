/**
 * Collects what `ssh` prints, so that a failed login becomes one line of a report. Anything else
 * still reaches the terminal, because it may ask the user to touch a key or to open a link.
 */
import type { ChildProcess } from 'node:child_process'
import { Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { hasErrno } from '../../base/errors.ts'

/** An `ssh` that is still running this long after a message has not failed with it. */
const HOLD_MS = 1000

/** How much of the end of the output is kept. */
const LENGTH_MAX = 16_384

/** The warning about a changed host key is always shown in full. */
const HOST_KEY_WARNING = 'HOST IDENTIFICATION HAS CHANGED'

export class SshMessages {
  #latest: () => Promise<string> = () => Promise.resolve('')

  /** Resolves to the messages of the last process, which should have failed. */
  latest(): Promise<string> {
    return this.#latest()
  }

  collect(ssh: ChildProcess, { isQuiet }: { readonly isQuiet: boolean }): void {
    let text = ''
    let held = ''
    const release = (): void => {
      if (!isQuiet) process.stderr.write(held)
      held = ''
    }
    ssh.stderr?.setEncoding('utf8').on('data', (chunk: string) => {
      text = (text + chunk).slice(-LENGTH_MAX)
      held += chunk
      if (text.includes(HOST_KEY_WARNING)) release()
      else setTimeout(() => ssh.exitCode === null && release(), HOLD_MS).unref()
    })
    ssh.stdout?.once('data', release)
    ssh.once('error', (error) => {
      text = hasErrno(error, 'ENOENT') ? 'ssh is not installed on this machine' : error.message
    })
    // A ProxyCommand inherits the pipe, and can keep it open for as long as the login lasts.
    if (ssh.stderr instanceof Socket) ssh.stderr.unref()
    const closed = new Promise((resolve) => ssh.once('close', resolve))
    this.#latest = async () => {
      await Promise.race([closed, sleep(HOLD_MS)])
      return text
    }
  }
}
