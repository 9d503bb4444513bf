/**
 * A fake for tests of the container API that runs exec and attach sessions as processes on this
 * host.
 */
import { startExecProcess } from '../../runtime/operations/exec-process.ts'
import type { ContainerOperations } from '../interfaces.ts'
import { systemClock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { ExecProcess, ExecProcessRequest } from '../../runtime/operations/process-session.ts'

/** Runs and records processes. Other operations throw unless a test supplies them. */
export class HostOperations implements Disposable {
  readonly requests: ExecProcessRequest[] = []
  readonly operations: ContainerOperations
  /** Number of sessions that were hung up. */
  hangUps = 0
  readonly #running = new Set<ExecProcess>()

  constructor(overrides: Partial<ContainerOperations> = {}) {
    this.operations = {
      run: (_container, request) => this.run(request),
      attach: () => this.run({ ...DEFAULT_REQUEST, argv: ['sh', '-c', 'echo up; exec sleep 300'] }),
      isFrozen: () => Promise.resolve(false),
      resize: notProvided,
      waitForExit: notProvided,
      kill: notProvided,
      setPaused: notProvided,
      pauseTemporarily: notProvided,
      processes: notProvided,
      usage: notProvided,
      logs: notProvided,
      changes: notProvided,
      openLayer: notProvided,
      stat: notProvided,
      read: notProvided,
      write: notProvided,
      ...overrides,
    }
  }

  async run(request: ExecProcessRequest): Promise<ExecProcess> {
    this.requests.push(request)
    const env = { PATH: process.env['PATH'] ?? '' }
    const child = await startExecProcess(systemClock, { ...request, env })
    this.#running.add(child)
    const hangUp = (): void => {
      this.hangUps += 1
      child.hangUp()
    }
    const exitCode = child.exitCode.finally(() => this.#running.delete(child))
    return { ...child, hangUp, exitCode }
  }

  [Symbol.dispose](): void {
    for (const child of this.#running) {
      const pid = child.pid()
      if (pid !== undefined) process.kill(pid, 'SIGKILL')
    }
  }
}

const DEFAULT_REQUEST = { env: [], isPrivileged: false, streams: 'all' } as const

function notProvided(): never {
  throw new SwarmError('UNIMPLEMENTED', 'this test does not provide the operation')
}
