/**
 * Collects JSON fields and column headers from a one-node swarm that has one object of each kind.
 */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { CliSession } from '../../scripts/docs/cli-session.ts'
import { api, until } from '../../scripts/daemon-process.ts'
import { IMAGE, demoImage, type TestSwarm } from '../harness/swarm.ts'

const STACK = `services:\n  idle:\n    image: ${IMAGE}\n    deploy:\n      replicas: 0\n`

/** Setup commands. Each runs only if the release supports it. */
const SETUP = [
  'swarm init',
  'image load --input IMAGE_FILE',
  'network create --driver overlay --label a=b net',
  'secret create --label a=b token STACK_FILE',
  'config create --label a=b settings STACK_FILE',
  'volume create --label a=b data',
  'stack deploy --detach --compose-file STACK_FILE app',
  `service create --detach --name web --label a=b --env A=b --network net --publish 8173:80 ${IMAGE}`,
]

/** Commands that print a table, or JSON with `--format json`. */
const TABLE_COMMANDS = [
  ...['config', 'context', 'image', 'network', 'node', 'secret', 'service', 'stack', 'volume'].map(
    (group) => `${group} ls`,
  ),
  ...['alert ls', 'bundle ls'],
  ...['audit', 'ps', 'node ps', 'service ps web', 'stack services app', `image history ${IMAGE}`],
]

/** Commands whose default output is not a table. */
const REPORT_COMMANDS = [
  ...['info', 'status', 'version', 'context inspect', 'node inspect self', 'service inspect web'],
  ...['network inspect net', 'secret inspect token', 'config inspect settings'],
  ...['volume inspect data', `image inspect ${IMAGE}`, `image plan ${IMAGE}`],
]

/** Routes that return JSON. A route with a parameter is followed by the value to use for it. */
const JSON_ROUTES = [
  ...['/version', '/info', '/swarm', '/swarm/unlockkey', '/system/df', '/nodes', '/tasks'],
  ...['/services', '/networks', '/secrets', '/configs', '/volumes', '/images/json'],
  ...['/containers/json', '/skein/links', '/services/{id} web', '/networks/{id} net'],
  ...['/secrets/{id} token', '/configs/{id} settings', '/volumes/{name} data'],
  ...[`/images/{name*}/json ${IMAGE}`, `/images/{name*}/history ${IMAGE}`],
  ...['/skein/alerts', '/skein/bundles', '/skein/images', '/skein/mesh', '/skein/policy'],
  ...['/skein/ports', '/skein/status', '/skein/ui/tokens', '/skein/services/{id}/last-update web'],
  '/containers/{name}/json CONTAINER',
]

/** Fields whose contents depend on the host or on timing. Only their names are recorded. */
const VARIABLE_FIELDS = /\.(?:Warnings|SecurityOptions|DriverStatus|Runtimes|Problems)$/

/** Labels that a node has only if optional programs are installed. */
const OPTIONAL_LABELS = /^skein\.runtimes/

/** Matches keys that are generated IDs. */
const ID = /^[\da-z]{25,}$/

interface Target {
  readonly cli: CliSession
  readonly swarm: TestSwarm
  /** The commands, flags and routes of the release. */
  readonly offered: ReadonlySet<string>
}

export async function listOutput(target: Target): Promise<{ columns: string[]; fields: string[] }> {
  await populate(target)
  const { cli, offered } = target
  const columns: string[] = []
  const fields = await listResponseFields(target)
  for (const line of [...TABLE_COMMANDS, ...REPORT_COMMANDS]) {
    const command = findCommand(offered, line)
    if (command === undefined) continue
    const args = line.split(' ')
    if (TABLE_COMMANDS.includes(line)) {
      const [header = ''] = (await cli.output(args)).split('\n')
      const names = header.trim().split(/ {2,}/)
      columns.push(...names.map((name, index) => `${command}: column ${index + 1} is ${name}`))
    }
    if (!offered.has(`${command} --format VALUE`)) continue
    // `status` exits with an error when it finds a problem, and still prints its report.
    const { stdout } = await cli.run([...args, '--format', 'json'])
    const documents = TABLE_COMMANDS.includes(line) ? stdout.split('\n') : [stdout]
    for (const document of documents.filter(Boolean)) {
      fields.push(...listFields(`${command} `, JSON.parse(document)))
    }
  }
  return { columns, fields }
}

async function populate({ cli, swarm, offered }: Target): Promise<void> {
  const stackFile = join(swarm.directory, 'stack.yml')
  writeFileSync(stackFile, STACK)
  const files: Record<string, string> = { STACK_FILE: stackFile, IMAGE_FILE: await demoImage() }
  for (const line of SETUP) {
    if (findCommand(offered, line) === undefined) continue
    await cli.output(line.split(' ').map((word) => files[word] ?? word))
  }
  await swarm.untilRunning(swarm.node(0), 1)
  // Gives the service a previous spec without replacing its task.
  await cli.output(['service', 'update', '--detach', '--label-add', 'c=d', 'web'])
}

/** Returns the command that `line` runs, such as `skein service ps`, if the release has it. */
function findCommand(offered: ReadonlySet<string>, line: string): string | undefined {
  const command = `skein ${line.split(' ').slice(0, 2).join(' ')}`
  return offered.has(command) ? command : undefined
}

async function listResponseFields({ swarm, offered }: Target): Promise<string[]> {
  const get = (path: string): Promise<unknown> => api(swarm.node(0).socket, 'GET', path)
  const fields: string[] = []
  for (const entry of JSON_ROUTES) {
    const [pattern = '', name = ''] = entry.split(' ')
    if (!offered.has(`GET ${pattern}`)) continue
    const value = name === 'CONTAINER' ? await firstContainer(get) : name
    try {
      fields.push(...listFields(`GET ${pattern} `, await get(pattern.replace(/\{.*\}/, value))))
    } catch (error) {
      // In release 0.1.0, some routes always responded with 404. Ignoring a 404 is safe, because
      // the test reports any recorded fields that are missing.
      if (!String(error).includes(': 404 ')) throw error
    }
  }
  return fields
}

function firstContainer(get: (path: string) => Promise<unknown>): Promise<string> {
  return until('the task to be listed as a container', async () => {
    const containers = (await get('/containers/json')) as readonly { readonly Id: string }[]
    return containers[0]?.Id
  })
}

// Yields two entries for each field: its path, and its path followed by its type. The second entry
// is omitted if the value is null.
function* listFields(path: string, value: unknown): Generator<string> {
  if (VARIABLE_FIELDS.test(path)) return
  if (value !== null) yield `${path}: ${Array.isArray(value) ? 'array' : typeof value}`
  if (Array.isArray(value)) {
    for (const item of value) yield* listFields(`${path}[]`, item)
  } else if (typeof value === 'object' && value !== null) {
    for (const [key, member] of Object.entries(value)) {
      if (OPTIONAL_LABELS.test(key)) continue
      const field = `${path}.${ID.test(key) ? '<id>' : key}`
      yield field
      yield* listFields(field, member)
    }
  }
}
