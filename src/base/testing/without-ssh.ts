/** Keeps tests from logging in to real hosts, whose names they may use as placeholders. */
import { join } from 'node:path'

/** Returns a PATH whose `ssh` always fails. A test that needs another one puts that in front. */
export function withoutSsh(): { readonly PATH: string } {
  return { PATH: `${join(import.meta.dirname, 'no-ssh')}:${process.env['PATH'] ?? ''}` }
}
