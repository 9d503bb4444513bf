/**
 * Runs `testdata/scenario.txt` against a release's own CLI and daemon. Each line is one of these:
 *
 *     [NAME]                  starts a section
 *     METHOD PATH [BODY]      sends a request, and records the status, content type and body
 *     skein ARGUMENTS         runs a command, and records the exit code and standard output
 *     setup STEP              runs a step without recording it
 *     until PATTERN STEP      repeats a step until its answer, as JSON, matches the pattern
 */
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { request, type IncomingMessage } from 'node:http'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { api, until } from '../../../scripts/daemon-process.ts'
import { CliSession, cliMain } from '../../../scripts/docs/cli-session.ts'
import { TestSwarm, demoImage } from '../../harness/swarm.ts'

/** The answer to each step, with keys such as `errors: GET /missing`. */
export type Answers = Record<string, unknown>

export const TESTDATA = join(import.meta.dirname, 'testdata')

const SUBNET = 174

/** In an empty network namespace, the daemon chooses the same subnets on every host. */
const OWN_NETWORK = ['unshare', '--net', 'sh', '-c', 'ip link set lo up && exec "$@"', 'sh']

/** Runs the scenario with the checkout at `root`. */
export async function runScenario(root: string): Promise<Answers> {
  const program = { command: [process.execPath, cliMain(root)], flags: [] }
  const env = { SKEIN_UI_ADDR: '127.0.0.1:9443' }
  await using swarm = new TestSwarm(1, SUBNET, [{ program, env, wrapper: OWN_NETWORK }])
  const { socket } = swarm.node(0)
  using cli = new CliSession(root, {
    env: { HOME: swarm.directory, SKEIN_HOST: `unix://${socket}` },
  })
  await swarm.start()
  const run = (step: string): Promise<object> =>
    step.startsWith('skein ') ? runCommand(cli, step) : sendRequest(socket, step)

  const answers: Answers = {}
  let section = ''
  for (const line of readFileSync(join(TESTDATA, 'scenario.txt'), 'utf8').match(/^[^#\n].*/gm) ??
    []) {
    const [, pattern, step] = /^(?:setup|until (\S+)) (.*)/.exec(line) ?? []
    if (line.startsWith('[')) section = line.slice(1, -1)
    else if (step === undefined) answers[`${section}: ${line}`] = await run(line)
    else if (pattern === undefined) await run(step)
    else await until(line, async () => new RegExp(pattern).test(JSON.stringify(await run(step))))
  }
  return JSON.parse(JSON.stringify(answers).replaceAll(swarm.directory, '<directory>')) as Answers
}

async function runCommand(cli: CliSession, step: string): Promise<object> {
  const image = await demoImage()
  const [, ...args] = [...step.matchAll(/'(.*?)'|\S+/g)].map(([word, quoted]) =>
    (quoted ?? word).replace('$DATA', TESTDATA).replace('$IMAGE', image),
  )
  const { code, stdout } = await cli.run(args)
  return { code, output: parseOutput(stdout) }
}

async function sendRequest(socketPath: string, step: string): Promise<object> {
  const [method, target = '', ...body] = step.split(' ')
  const path = target.includes('$WEB')
    ? target.replace('$WEB', await runningContainer(socketPath))
    : target
  const headers = { 'content-type': 'application/json' }
  const call = request({ socketPath, method, path: encodeURI(path), headers, agent: false })
  const [response] = (await once(call.end(body.join(' ')), 'response')) as [IncomingMessage]
  const type = response.headers['content-type']
  return { status: response.statusCode, type, body: parseOutput(await text(response)) }
}

async function runningContainer(socket: string): Promise<string> {
  const [{ Id }] = (await api(socket, 'GET', '/containers/json')) as [{ readonly Id: string }]
  return Id
}

/** Parses a JSON document or JSON lines, and returns any other output as it is. */
function parseOutput(output: string): unknown {
  if (/^\{.*\}\n\{/.test(output)) return { lines: output.trimEnd().split('\n').map(parseOutput) }
  return /^[[{]/.test(output) ? JSON.parse(output) : output
}
