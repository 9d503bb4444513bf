import { readFileSync } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import test from 'ava'
import { firstMissing, testUnless } from '../../base/testing/needs.ts'
import { timeoutSignal } from '../../base/testing/until.ts'
import { optionValue } from '../sandbox/gvisor-spec.ts'
import { startTask, untilOutput } from '../testing/executor-conformance.ts'
import { RUNSC } from '../testing/gvisor.ts'
import { openRuntimeBench } from '../testing/registered-runtimes.ts'
import type { PlanOptions } from '../testing/test-plans.ts'

const bench = await openRuntimeBench()
const missing = bench.missing ?? firstMissing('conmon')
const withContainers = testUnless(missing).serial
const withRunc = testUnless(missing ?? firstMissing('runc')).serial
const withGvisor = testUnless(missing ?? firstMissing('runsc')).serial

test.after.always(() => bench[Symbol.asyncDispose]())

/** Installs a program that runs `command`, but does not reveal which runtime that is. */
async function installUnknown(name: string, command: string): Promise<string> {
  const path = join(bench.dataDirectory, name)
  const script = `#!/bin/sh\n[ "$1" = --version ] && exit 1\nexec ${command} "$@"\n`
  await writeFile(path, script, { mode: 0o755 })
  return path
}

test('runsc’s options are read in each form that it accepts, and the last one wins', (t) => {
  const network = (text: string): string | undefined =>
    optionValue({ args: text.split(' ') }, 'network')
  t.is(network('--network=none -network host'), 'host')
  t.is(network('--network --debug'), 'true')
  t.is(network('--network-other=host --num-network=2'), undefined)
})

withContainers('a runtime that cannot work says why and leaves nothing behind', async (t) => {
  const problems = {
    'no-such-runtime': /no-such-runtime is not installed in /,
    '/bin/false': /does not work on this node: /,
    '/dev/null': /does not work on this node: /,
    '/bin/true --root=/tmp': /option --root=\/tmp: Skein manages/,
  }
  for (const [index, [command, message]] of Object.entries(problems).entries()) {
    await t.throwsAsync(bench.register(`broken${index}`, command), { code: 'UNAVAILABLE', message })
  }
  t.false(readFileSync('/proc/mounts', 'utf8').includes(bench.dataDirectory))
})

withRunc(
  'an unknown runtime that is installed later is found to share the host’s kernel',
  async (t) => {
    const path = join(bench.dataDirectory, 'later')
    await t.throwsAsync(bench.register('gvisor-in-name', path), { message: /does not exist/ })
    await installUnknown('later', 'runc')
    const { executor } = await bench.register('gvisor-in-name', path)
    t.is(executor.isolation, 'container')
    t.truthy(executor.capabilities.reload)
  },
)

withGvisor('an unknown sandbox is recognised, and signalled through its runtime', async (t) => {
  const fixture = await bench.register('unknown', await installUnknown('unknown', RUNSC))
  const { executor } = fixture
  t.like(executor, { isolation: 'sandbox', supportsLeases: false })
  t.deepEqual(Object.keys(executor.capabilities), ['attach'])
  const script = 'trap "exit 3" TERM; echo up; sleep 600 & wait'
  const { directory } = await startTask(t, fixture, { script })
  await untilOutput(directory, 'up')
  await executor.stop(directory, { signalName: 'SIGTERM', graceMs: 60_000 })
  t.is((await executor.wait(directory, { signal: timeoutSignal() })).exitCode, 3)
})

withGvisor('gVisor refuses the settings that it would ignore', async (t) => {
  const fixture = await bench.register('gvisor', RUNSC)
  t.like(fixture.executor, { isolation: 'sandbox', supportsLeases: true })
  t.false(fixture.executor.enforcedLimits?.has('pids'))
  const requests: Readonly<Record<string, PlanOptions>> = {
    'a limit on processes': { resources: { Limits: { Pids: 10 } } },
    'privileged mode': { local: { isPrivileged: true } },
    devices: { local: { deviceRules: ['c 1:3 r'] } },
    'a real-time stop signal': { container: { StopSignal: 'SIGRTMIN+3' } },
    sysctls: { container: { Sysctls: { 'net.core.somaxconn': '9' } } },
    'the capability NET_RAW': { container: { CapabilityAdd: ['CAP_NET_RAW'] } },
  }
  for (const [name, options] of Object.entries(requests)) {
    const message = new RegExp(`^this sandbox does not support ${name}`)
    await t.throwsAsync(startTask(t, fixture, options), { code: 'INVALID_ARGUMENT', message })
  }
})
