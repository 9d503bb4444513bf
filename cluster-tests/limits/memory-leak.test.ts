/** Containers leak small processes next to one large process, which the kernel would kill first. */
import { skeinOk, until } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { MIB, containerLimitBytes } from '../../src/containers/memory/reserve.ts'
import { startMemoryMachine } from '../harness/memory-machine.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const MACHINE_BYTES = 700 * MIB
const STEADY = 'dd if=/dev/zero bs=250M count=1 | { head -c 1 >/dev/null; echo full; sleep 9999; }'
const LEAK = 'while sleep .05; do dd if=/dev/zero bs=8M count=1 2>/dev/null | sleep 999 & done'

testRequiring(
  'root',
  'mounts',
  'busybox',
  'conmon',
)('a leaking task or container is stopped and named, and a larger one is spared', async (t) => {
  await using machine = await startMemoryMachine(MACHINE_BYTES)
  await using swarm = new TestSwarm(1, 235, [{ wrapper: machine.wrapper }])
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const skein = (...args: string[]): Promise<string> => skeinOk(swarm.node(0), ...args)
  const untilOutput = (pattern: RegExp, ...args: string[]): Promise<boolean> =>
    until(`${args.join(' ')} to show ${pattern}`, async () => pattern.test(await skein(...args)))

  await skein('run', '--detach', '--name', 'db', '--network', 'none', IMAGE, 'sh', '-c', STEADY)
  await untilOutput(/full/, 'logs', 'db')

  const flags = ['--detach', '--name', 'leak', '--restart-condition', 'none']
  await skein('service', 'create', ...flags, IMAGE, 'sh', '-c', LEAK)
  await untilOutput(/this task had grown most/, 'service', 'ps', '--no-trunc', 'leak')
  t.regex(await skein('status'), /memory ran out, so the node stopped task leak\.1,/)
  t.is(machine.containerLimit(), containerLimitBytes(MACHINE_BYTES))

  await skein('run', '--detach', '--name', 'job', '--network', 'none', IMAGE, 'sh', '-c', LEAK)
  t.is(await skein('wait', 'job'), '137')
  t.is(await skein('inspect', '--format', '{{.State.OOMKilled}}', 'job'), 'true')
  t.regex(await skein('status'), /stopped container job,/)

  t.regex(await skein('exec', 'db', 'busybox', 'pidof', 'dd'), /^\d+$/)
})
