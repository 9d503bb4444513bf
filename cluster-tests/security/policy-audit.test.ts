/** Checks that refusals on a manager and on a worker reach the audit log, also after an outage. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import test from 'ava'
import type { AuditEventJson } from '../../src/api/swarm/audit-text.ts'
import { SKEIN, api, skein, until, type Daemon } from '../../scripts/daemon-process.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

/** Runs `skein audit --follow`, and adds its events to `events`. */
function follow(daemon: Daemon, events: AuditEventJson[]) {
  const flags = ['--follow', '--json', `--after=${events.at(-1)?.Index ?? 0}`]
  const child = spawn(SKEIN, ['--host', `unix://${daemon.socket}`, 'audit', ...flags])
  createInterface({ input: child.stdout }).on('line', (line) => {
    events.push(JSON.parse(line) as AuditEventJson)
  })
  return { closed: once(child, 'close'), [Symbol.dispose]: () => void child.kill() }
}

test('refusals reach the audit log from every node, and a reader misses none', async (t) => {
  await using swarm = new TestSwarm(2, 234, [{ name: 'manager' }, { name: 'worker' }])
  await swarm.start()
  await swarm.form(1)
  const [manager, worker] = [swarm.node(0), swarm.node(1)]
  await swarm.loadImage()
  const events: AuditEventJson[] = []
  const refused = (): string[] => events.flatMap(({ Violation }) => Violation?.Name ?? [])
  const untilRefused = (name: string) =>
    until(`the refusal of ${name}`, () => Promise.resolve(refused().includes(name)))
  const createOnWorker = (name: string) =>
    api(worker.socket, 'POST', `/containers/create?name=${name}`, {
      Image: IMAGE,
      HostConfig: { Privileged: true },
    }).then(() => 'created', String)

  using first = follow(manager, events)
  await api(manager.socket, 'POST', '/skein/policy', { admission: { privileged: 'enforce' } })
  const create = ['service', 'create', '--detach', '--privileged']
  t.regex((await skein(manager, ...create, '--dry-run', '--name=dry', IMAGE)).stderr, /refused/)
  t.regex((await skein(manager, ...create, '--name=web', IMAGE)).stderr, /refused/)
  await untilRefused('web')
  // Until the worker has the policy, the request fails because it lacks the image.
  await until('a refusal on the worker', async () =>
    (await createOnWorker('loop')).includes('refused'),
  )
  for (let count = 0; count < 4; count += 1) t.regex(await createOnWorker('loop'), /refused/)
  await untilRefused('loop')

  await manager.kill()
  t.like(await first.closed, [1])
  t.regex(await createOnWorker('offline'), /refused/)
  await worker.restart()
  await manager.start()
  using _second = follow(manager, events)
  await untilRefused('offline')
  await until('the count of repeats', () => Promise.resolve(refused().length === 4))

  const violations = events.flatMap(({ Node, Violation }) =>
    Violation === undefined ? [] : [[Node, Violation.Name, Violation.Count]],
  )
  t.deepEqual(violations, [
    ['manager', 'web', 1],
    ['worker', 'loop', 1],
    ['worker', 'offline', 1],
    ['worker', 'loop', 4],
  ])
  t.deepEqual(events, await api(manager.socket, 'GET', '/skein/audit'))
})
