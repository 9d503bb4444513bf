import test from 'ava'
import { systemClock, type Clock } from '../../base/clock.ts'
import type { TaskStatus } from '../../store/tables/tasks.ts'
import type { OpenPort } from './listening.ts'
import { watchTargetPorts } from './target-ports.ts'

/** Returns the errors reported for a task whose open ports change to the next round on each poll. */
async function reportedErrors(
  rounds: readonly (readonly OpenPort[])[],
  initial: Partial<TaskStatus> = {},
): Promise<(string | undefined)[]> {
  const running = { state: 'running', timestamp: '', message: 'started' } as const
  let status: TaskStatus = { ...running, ...initial }
  const errors: (string | undefined)[] = []
  let round = initial.health === undefined ? 0 : -1
  const clock: Clock = {
    ...systemClock,
    after(_delayMs, callback) {
      round += 1
      return systemClock.after(0, callback)
    },
  }
  const ingress = { protocol: 'tcp', publishMode: 'ingress' } as const
  await watchTargetPorts(
    { clock, openPorts: () => Promise.resolve(rounds[round] ?? BOTH) },
    {
      pid: 1,
      ports: [80, 443, 443].map((targetPort, index) => {
        return { ...ingress, targetPort, publishedPort: 8000 + index }
      }),
      status: () => status,
      report(details) {
        status = { ...running, ...details }
        errors.push(details.err)
        return Promise.resolve()
      },
    },
    new AbortController().signal,
  )
  return errors
}

const HTTP = { port: 80, isLoopback: false }
const BOTH = [HTTP, { port: 443, isLoopback: false }]

test('closed target ports are reported once, and the error is cleared when they open', async (t) => {
  t.deepEqual(await reportedErrors([[], [], [HTTP], [HTTP, { port: 443, isLoopback: true }]]), [
    'nothing listens on target port 80/tcp or 443/tcp',
    'nothing listens on target port 443/tcp',
    'the program listens on target port 443/tcp only on localhost; make it listen on 0.0.0.0',
    undefined,
  ])
  t.deepEqual(await reportedErrors([BOTH]), [])
})

test('a healthy task is reported only if none of its target ports is open', async (t) => {
  t.deepEqual(await reportedErrors([[], [HTTP]], { health: 'healthy' }), [
    'nothing listens on target port 80/tcp or 443/tcp',
    undefined,
  ])
})

test('a closed port does not replace another error', async (t) => {
  t.deepEqual(await reportedErrors([[]], { health: 'unhealthy', err: 'unhealthy container' }), [])
})
