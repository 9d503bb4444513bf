/** Tests how the output of an exec process ends, with real processes and a fake clock. */
import type { Transform } from 'node:stream'
import { buffer, text } from 'node:stream/consumers'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { SYSTEM_PATH } from '../../base/testing/system-path.ts'
import { firstMissing, testUnless } from '../../base/testing/needs.ts'
import { until } from '../../base/testing/until.ts'
import { ManualClock } from '../../control/testing/manual-clock.ts'
import { killGroup } from '../../host/process-identity.ts'
import { startExecProcess } from './exec-process.ts'

/** Runs a script to its end without reading any of its output. */
async function runUnread(t: ExecutionContext, script: string) {
  const clock = new ManualClock()
  const command = { argv: ['sh', '-c', script], env: { PATH: SYSTEM_PATH } }
  const exec = await startExecProcess(clock, { ...command, streams: 'output' })
  const pid = exec.pid()
  t.teardown(() => void (pid !== undefined && killGroup(pid)))
  t.is(await exec.exitCode, 0)
  return { clock, output: exec.output as Transform }
}

test('a slow client gets the command’s output after a background process is cut off', async (t) => {
  const { clock, output } = await runUnread(t, 'echo own; sleep 600 &')
  await until('the output', () => output.readableLength > 0)
  t.false(output.writableEnded)
  await clock.advance(2_000)
  await until('the end of the output', () => output.writableEnded)
  t.is(await text(output), 'own\n')
})

test('a slow client gets the command’s output although a background process floods it', async (t) => {
  const { output } = await runUnread(t, 'echo own; cat /dev/zero &')
  await until('the end of the output', () => !output.writable)
  t.is((await buffer(output)).toString('latin1', 0, 5), 'own\n\0')
})

testUnless(firstMissing('root', 'mounts'))(
  'a process without input does not get the host’s /dev/null',
  async (t) => {
    const script = 'cat; [ /dev/stdin -ef /dev/null ] || stat -L -c %t:%T /dev/stdin'
    const { output } = await runUnread(t, script)
    t.is(await text(output), '1:3\n')
  },
)
