/** Builds task plans for testing executors without an agent. */
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { newIdentifier } from '../../base/identifiers.ts'
import { systemRandom } from '../../base/random.ts'
import type { ReadyImage } from '../../image/interfaces.ts'
import type { TaskSpec } from '../../store/specs/spec.ts'
import { FIXTURE_TIME, taskDraft } from '../../store/testing/fixtures.ts'
import type { Readiness } from '../health/readiness.ts'
import type { InjectedFile, TaskNetworking, TaskPlan } from '../executor.ts'
import { buildTestImage } from './rootfs.ts'
import { shellCommand, type Program } from './test-programs.ts'

export interface PlanFixture {
  readonly dataDirectory: string
  readonly rootfs: string
  /** Returns the command that runs a program in `rootfs`. Defaults to a shell script. */
  readonly commandFor?: (program: Program) => string[]
}

export interface PlanOptions {
  readonly program?: Program
  /** A shell script, for tests that need more than a program can express. */
  readonly script?: string
  readonly container?: Partial<TaskSpec['ContainerSpec']>
  readonly resources?: TaskSpec['Resources']
  readonly networking?: TaskNetworking
  readonly env?: readonly string[]
  readonly files?: readonly InjectedFile[]
  readonly logDriver?: string
  /** Additional layers on top of the fixture's root. */
  readonly layers?: readonly string[]
  readonly config?: Partial<ReadyImage['config']>
  readonly targetPorts?: readonly number[]
  /** A health check script, which is run with `sh -c`. */
  readonly check?: string
  readonly local?: NonNullable<TaskPlan['local']>
}

/** Builds a plan that runs `program` or `script`, and creates its directory. */
export async function testPlan(fixture: PlanFixture, options: PlanOptions): Promise<TaskPlan> {
  const id = newIdentifier(systemRandom)
  const directory = join(fixture.dataDirectory, 'tasks', id)
  await mkdir(directory, { recursive: true })
  const { program, script } = options
  const { commandFor = shellCommand } = fixture
  const command = {
    ...(program === undefined ? {} : { Command: commandFor(program) }),
    ...(script === undefined ? {} : { Command: ['sh', '-c', script] }),
  }
  const spec: TaskSpec = {
    ContainerSpec: { Image: 'busybox:1', ...command, ...options.container },
    ...(options.resources === undefined ? {} : { Resources: options.resources }),
    ...(options.logDriver === undefined ? {} : { LogDriver: { Name: options.logDriver } }),
  }
  const ports = (options.targetPorts ?? []).map((targetPort) => ({
    protocol: 'tcp' as const,
    targetPort,
    publishedPort: 0,
    publishMode: 'ingress' as const,
  }))
  const image = buildTestImage(fixture.rootfs, options.config)
  const meta = {
    version: 1,
    createdVersion: 1,
    createdAt: FIXTURE_TIME,
    updatedAt: FIXTURE_TIME,
  }
  return {
    task: { ...taskDraft(id, { spec, ports }), meta },
    image: {
      ...image,
      layerDirectories: [...image.layerDirectories, ...(options.layers ?? [])],
    },
    directory,
    hostname: 'testhost',
    env: options.env ?? [],
    files: options.files ?? [],
    networking: options.networking,
    readiness: options.check === undefined ? undefined : buildReadiness(options.check),
    ...(options.local && { local: options.local }),
  }
}

function buildReadiness(line: string): Readiness {
  const argv = ['sh', '-c', line]
  const check = {
    argv,
    intervalMs: 100,
    timeoutMs: 100,
    startPeriodMs: 0,
    startIntervalMs: 0,
    retries: 1,
  }
  return { type: 'check', check }
}
