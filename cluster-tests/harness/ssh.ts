/** A stand-in for `ssh`, so that `-H ssh://…` can be tested without an SSH server. */
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { SKEIN, type Daemon } from '../../scripts/daemon-process.ts'

/**
 * Puts `skein` into `directory`, and an `ssh` that runs the remote command on this machine against
 * `daemon`, whichever host is named. The command can outlive the test, so HOME is unset to stop it
 * from writing its compile cache.
 */
export function installFakeSsh(directory: string, daemon: Daemon): void {
  const lines = [
    '#!/bin/sh',
    'while [ "$1" != -- ]; do shift; done; shift 2',
    `exec env -i SKEIN_HOST=unix://${daemon.socket} PATH="${directory}:$PATH" sh -c "$*"`,
  ]
  mkdirSync(directory, { recursive: true })
  symlinkSync(SKEIN, join(directory, 'skein'))
  writeFileSync(join(directory, 'ssh'), `${lines.join('\n')}\n`, { mode: 0o755 })
}
