/** Test helpers that run `skein` commands against a real API server and store. */
import { execFile } from 'node:child_process'
import { tmpdir } from 'node:os'
import { fileURLToPath } from 'node:url'
import { startFixture, type ApiFixture } from '../../api/testing/fixture.ts'
import { WITHOUT_DOCKER } from '../../base/testing/without-docker.ts'
import { run } from '../run.ts'

/** Path of the `skein` executable. */
export const SKEIN = fileURLToPath(new URL('../../../skein', import.meta.url))

interface Outcome {
  readonly exitCode: number
  readonly out: string
  readonly err: string
}

interface RunOptions {
  readonly args: readonly string[]
  readonly environment?: Readonly<Record<string, string>>
  readonly program?: string
}

/** Runs `skein` and waits for it to exit. */
export function runSkein({
  args,
  environment = {},
  program = SKEIN,
}: RunOptions): Promise<Outcome> {
  return new Promise((resolve) => {
    const env = {
      PATH: process.env['PATH'] ?? '',
      HOME: tmpdir(),
      ...WITHOUT_DOCKER,
      ...environment,
    }
    execFile(program, args, { env, encoding: 'utf8' }, (error, out, err) => {
      const code = error?.code
      resolve({ exitCode: error === null ? 0 : typeof code === 'number' ? code : 1, out, err })
    })
  })
}

/** Runs a command in this process. Output is treated as a terminal if `TERM` is set. */
export async function runInProcess(
  args: readonly string[],
  { SKEIN_KEY: deployKey, ...environment }: Readonly<Record<string, string>>,
): Promise<Outcome> {
  const printed = { out: '', err: '' }
  const exitCode = await run(args, {
    deployKey,
    console: {
      isTerminal: environment['TERM'] !== undefined,
      columns: 80,
      write: (text) => void (printed.out += text),
      writeError: (text) => void (printed.err += text),
    },
    environment: { ...WITHOUT_DOCKER, ...environment },
    now: () => Date.now(),
    interruption: () => new AbortController().signal,
  })
  return { exitCode, ...printed }
}

/** Runs a command in this process, against a fixture's socket. */
export function skein(fixture: ApiFixture, ...args: readonly string[]): Promise<Outcome> {
  return runInProcess(args, { HOME: tmpdir(), SKEIN_HOST: `unix://${fixture.socketPath}` })
}

/** Starts an API server on a swarm manager that has the image `web:1`. */
export async function manager(
  extra: Parameters<typeof startFixture>[0] = {},
  format?: number,
): Promise<ApiFixture> {
  const fixture = await startFixture(extra)
  if (format !== undefined) fixture.swarm.format = format
  fixture.images.add('web:1')
  await fixture.swarm.init({
    listenAddress: '',
    advertiseAddress: '127.0.0.1',
    forceNewCluster: false,
    availability: 'active',
    addressPools: ['10.0.0.0/8'],
    subnetSize: 24,
  })
  return fixture
}
