import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { Daemon } from '../../scripts/daemon-process.ts'

for (const [exitCommand, status] of [
  ['exit 3', '3'],
  ['kill -KILL $$', 'SIGKILL'],
] as const) {
  test(`a daemon that exits during startup is reported immediately (${exitCommand})`, async (t) => {
    const directory = await mkdtemp(join(tmpdir(), 'skein-daemon-'))
    t.teardown(() => rm(directory, { recursive: true }))
    const wrapper = ['sh', '-c', `echo no room; ${exitCommand}`]
    const daemon = new Daemon({ name: 'n1', directory, listenAddress: '127.0.0.1:1', wrapper })
    const error = await t.throwsAsync(daemon.start())
    t.is(error.message, `daemon n1: exited during startup (${status}):\nno room\n`)
    t.false(daemon.running)
  })
}
