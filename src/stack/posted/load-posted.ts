/**
 * Loads a posted stack from its text alone, and checks that the result is small enough for the
 * daemon to deploy. This runs in a child process, because its own cost is not bounded.
 */
import { isAbsolute } from 'node:path'
import { POSTED_FILE } from '../../api/stacks/stack-json.ts'
import { isSwarmError } from '../../base/errors.ts'
import type { Tree } from '../../compose/document.ts'
import { fileError } from '../../compose/errors.ts'
import { loadStack, type LoadedStack, type Stack } from '../../compose/load.ts'
import { networkSpecs, secretOrConfigBody } from '../../compose/specs/object-specs.ts'
import { buildServiceSpec } from '../../compose/specs/service-spec.ts'
import { objectName } from '../../compose/stack-names.ts'
import { combinedError, type StackSource, type Issue } from '../../compose/stack-source.ts'
import { noFiles } from './no-files.ts'
import { TOO_COMPLEX_ADVICE, type LoadReport, type LoadRequest, type Outline } from './protocol.ts'
import type { Service, StackFile } from '../../compose/schema.ts'
import { SINGLE_NODE_KEY, wantsSingleNode } from '../../compose/dialect/single-host.ts'

/**
 * Planning compares every service, and every published port, with all the others.
 * @limit deployments Services in an uploaded stack file.
 */
const SERVICES_MAX = 200
/** @limit deployments Ports in an uploaded stack file. */
const PORTS_MAX = 1000

/** Limits for the expanded file and the specs made from it, taken together. */
const VALUES_MAX = 100_000
const CHARACTERS_MAX = 4 * 1024 * 1024

export function loadPosted(request: LoadRequest): LoadReport {
  try {
    return load(request)
  } catch (error) {
    if (isSwarmError(error)) return { type: 'refused', message: error.message }
    // The call stack or a string has outgrown what V8 allows.
    if (error instanceof RangeError)
      return {
        type: 'refused',
        message: tooLarge('is nested too deeply or expands too far').message,
      }
    throw error
  }
}

function load({ name, Content, Variables: environment = {}, Compose }: LoadRequest): LoadReport {
  const text = Content.replace(/^\uFEFF/, '').replaceAll(/\r\n?/g, '\n')
  const sources: StackSource[] = []
  const readText = (path: string): string => (path === POSTED_FILE ? text : noFiles.readText(path))
  const onSource = (source: StackSource): void => {
    const issues = localReferences(source.content)
    if (issues.length > 0) throw combinedError(source, issues)
    sources.push(source)
  }
  const loaded = loadStack([POSTED_FILE], {
    access: { ...noFiles, readText },
    environment,
    dialect: Compose === true ? 'compose' : 'swarm',
    onSource,
  })
  const stack = {
    ...loaded.stack,
    extensions: wantsSingleNode(loaded.stack) ? { [SINGLE_NODE_KEY]: true } : {},
  }
  const outline = sources[0] === undefined ? ([1] as const) : outlineOf(sources[0].tree)
  checkCounts(stack)
  const measure = sizeCheck()
  measure([stack, outline])
  loaded.withLocation(() => {
    for (const spec of specsOf(loaded, name)) measure(spec)
  })
  return {
    type: 'loaded',
    stack,
    disabledServices: loaded.disabledServices,
    outline,
    notices: [...loaded.notices, ...unsetNotices(stack)],
  }
}

function outlineOf(tree: Tree): Outline {
  if (tree.kind === 'leaf') return [tree.line]
  const members = [...(tree.kind === 'list' ? tree.items.entries() : tree.entries)]
  return [tree.line, Object.fromEntries(members.map(([key, value]) => [key, outlineOf(value)]))]
}

function tooLarge(reason: string): Error {
  return fileError(POSTED_FILE, `the stack ${reason}. ${TOO_COMPLEX_ADVICE}`)
}

function checkCounts(stack: Stack): void {
  const services = Object.values(stack.services)
  const ports = services.reduce((sum, service) => sum + (service.ports?.length ?? 0), 0)
  if (services.length <= SERVICES_MAX && ports <= PORTS_MAX) return
  const limits = `${SERVICES_MAX} services and ${PORTS_MAX} ports`
  throw fileError(
    POSTED_FILE,
    `an uploaded stack may have at most ${limits}; use skein stack deploy`,
  )
}

/** Returns a function that adds up the sizes of values, and throws once they exceed a limit. */
function sizeCheck(): (value: unknown) => void {
  let values = 0
  let characters = 0
  const measure = (value: unknown): void => {
    values += 1
    if (typeof value === 'string') characters += checkedText(value).length
    if (values > VALUES_MAX || characters > CHARACTERS_MAX) {
      throw tooLarge('is too large once it has been expanded')
    }
    if (typeof value !== 'object' || value === null) return
    for (const [key, member] of Object.entries(value)) {
      characters += checkedText(key).length
      measure(member)
    }
  }
  return measure
}

/** An escape in YAML or JSON can produce half a surrogate pair, which no URL can contain. */
function checkedText(text: string): string {
  if (text.isWellFormed()) return text
  throw fileError(POSTED_FILE, 'a value contains half of a surrogate pair, such as \\ud800')
}

/**
 * A spec can be far larger than its part of the file, because every mount repeats the options of
 * its volume, and many secrets can take their content from one variable.
 * @yields the specs that the daemon is going to build
 */
function* specsOf({ stack, variables, access }: LoadedStack, name: string): Generator<object> {
  yield networkSpecs(stack, name)
  const ids = { secrets: new Map<string, string>(), configs: new Map<string, string>() }
  for (const kind of ['secrets', 'configs'] as const) {
    for (const [key, object] of Object.entries(stack[kind])) {
      ids[kind].set(objectName({ stack, name }, kind, key), '')
      if (object.external !== true)
        yield secretOrConfigBody(stack, kind, key, { name, variables, access })
    }
  }
  for (const key of Object.keys(stack.services))
    yield buildServiceSpec(key, { ...ids, stack, name })
}

/** The CLI would take these values from the shell, so their absence may come as a surprise. */
function unsetNotices({ services }: Stack): string[] {
  return Object.entries(services).flatMap(([name, { environment = {} }]) => {
    const unset = Object.keys(environment).filter((variable) => environment[variable] === null)
    if (unset.length === 0) return []
    return `Service ${name}: no value for ${unset.join(', ')}. Set one in the file or the variables.`
  })
}

function rejection(advice: string): string {
  return `refers to a local file, which is not uploaded with the stack; ${advice}`
}

/**
 * Finds the keys of a posted stack that refer to files on the client, and explains what to
 * do instead. This exists for the messages: `no-files.ts` is what keeps the files out of reach.
 */
function localReferences(content: StackFile): Issue[] {
  const issues: Issue[] = []
  if ((content.include ?? []).length > 0) {
    issues.push([['include'], rejection('merge the files first with skein stack config')])
  }
  for (const [name, service] of Object.entries(content.services ?? {})) {
    for (const [path, message] of serviceReferences(service)) {
      issues.push([['services', name, ...path], message])
    }
  }
  for (const kind of ['secrets', 'configs'] as const) {
    const command = `skein ${kind.slice(0, -1)} create`
    const advice = `use "content:" or "environment:", or run ${command} and use "external: true"`
    for (const [name, { file, external }] of Object.entries(content[kind] ?? {})) {
      if (file !== undefined && external !== true)
        issues.push([[kind, name, 'file'], rejection(advice)])
    }
  }
  return issues
}

function* serviceReferences(service: Service): Generator<Issue> {
  if (service.build !== undefined) {
    yield [['build'], rejection('run skein build first, and replace "build:" with "image:"')]
  }
  if ((service.env_file ?? []).length > 0) {
    yield [['env_file'], rejection('list the variables under "environment:"')]
  }
  if (service.label_file !== undefined) {
    yield [['label_file'], rejection('list the labels under "labels:"')]
  }
  if ((service.extends?.file ?? '') !== '') {
    yield [['extends', 'file'], rejection('copy the other service into this file')]
  }
  yield* mountReferences(service)
}

function* mountReferences(service: Service): Generator<Issue> {
  for (const [index, { type, source = '', localSource }] of (service.volumes ?? []).entries()) {
    if (type !== 'bind' || source === '' || isAbsolute(source)) continue
    // The deployment turns a folder of the project into a volume, or refuses the mount itself.
    if (localSource !== undefined && !/^~|\.\./.test(source)) continue
    yield [['volumes', index], rejection('use an absolute path on the node, a volume or a config')]
  }
}
