/**
 * Times `service ls` from start to exit, with the docker CLI and with each of Skein's programs, on
 * the same daemon. An empty Node.js program shows how much of that time is beyond Skein's control.
 */
import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { HELP, exitWithUsage, parseCommandLine } from '../scripts/usage.ts'
import { BENCH_IMAGE } from './image.ts'
import { recordEnvironment, withPeers } from './session.ts'
import { formatRange, markdownTable, summarise } from './statistics.ts'

const USAGE = `Usage: node bench/commands.ts [--rounds N] PROGRAM...

Time "service ls" with the docker CLI and with each PROGRAM: ./skein, a single executable or an
installed package's command. The first PROGRAM also runs the daemon.

  --rounds N   Number of rounds (default: 100)
  -h, --help   Show this help
`

const SERVICES = ['api', 'cache', 'database', 'queue', 'web']
/** The first rounds fill the page cache and the compile cache, and are not counted. */
const WARM_UP_ROUNDS = 3

interface Client {
  readonly name: string
  readonly file: string
  readonly args: readonly string[]
  /** The words that its output must contain. */
  readonly expected: readonly string[]
  readonly timesMs: number[]
}

function listing(name: string, file: string): Client {
  return { name, file, args: ['service', 'ls'], expected: SERVICES, timesMs: [] }
}

function timeMs({ name, file, args, expected }: Client, env: NodeJS.ProcessEnv): number {
  const startMs = performance.now()
  const output = execFileSync(file, args, { env, encoding: 'utf8' })
  const elapsedMs = performance.now() - startMs
  if (!expected.every((word) => output.includes(word))) throw new Error(`${name}:\n${output}`)
  return elapsedMs
}

const { values, positionals } = parseCommandLine(USAGE, {
  options: { rounds: { type: 'string', default: '100' }, help: HELP },
  allowPositionals: true,
})
const [daemonProgram = exitWithUsage(USAGE, 'missing PROGRAM')] = positionals

await withPeers(resolve(daemonProgram), async (start) => {
  const peer = await start('skein')
  await recordEnvironment([peer])
  for (const name of SERVICES) {
    await peer.client.createService({ name, image: BENCH_IMAGE, replicas: 1 })
  }
  const empty = join(peer.directory, 'empty.cjs')
  writeFileSync(empty, '')
  // Other variables, such as NODE_EXTRA_CA_CERTS, can add to the start-up of Node.
  const env = {
    PATH: process.env['PATH'],
    HOME: peer.directory,
    DOCKER_HOST: `unix://${join(peer.directory, 'skein.sock')}`,
  }
  const docker = listing(execFileSync('docker', ['--version']).toString().trim(), 'docker')
  const clients: Client[] = [
    docker,
    { name: 'Empty Node.js program', file: 'node', args: [empty], expected: [], timesMs: [] },
    ...positionals.map((program) => listing(program, resolve(program))),
  ]
  for (let round = -WARM_UP_ROUNDS; round < Number(values.rounds); round += 1) {
    for (const client of round % 2 === 0 ? clients : clients.toReversed()) {
      const elapsedMs = timeMs(client, env)
      if (round >= 0) client.timesMs.push(elapsedMs)
    }
  }
  const rows = clients.map(({ name, timesMs }) => {
    const summary = summarise(timesMs)
    const ratio = summary.median / summarise(docker.timesMs).median
    return [name, formatRange(summary, 1, 'ms'), `${ratio.toFixed(2)}×`]
  })
  process.stdout.write(`\n${markdownTable([['', 'median (min–max)', 'ratio'], ...rows])}\n`)
})
