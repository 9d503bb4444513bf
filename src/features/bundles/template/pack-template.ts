/**
 * Turns stack files into a template. They are packed as they are written, with every file that the
 * loader reads for them. Only the variables that name an image or a file come from this machine.
 */
import { dirname, join, relative, resolve } from 'node:path'
import { SwarmError, isSwarmError } from '../../../base/errors.ts'
import { withBuiltImageNames } from '../../../compose/builds.ts'
import type { Variables } from '../../../compose/interpolate.ts'
import { loadStack, type LoadedStack, type Stack } from '../../../compose/load.ts'
import { localFiles } from '../../../compose/local-files.ts'
import { buildServiceSpec } from '../../../compose/specs/service-spec.ts'
import { objectName } from '../../../compose/stack-names.ts'
import { startOrder } from '../../../compose/start-order.ts'
import { copyVariables, withDotEnv } from '../../../compose/variable-files.ts'
import { errorWithFileNames, isDotEnv, loaderPath, withFileNames } from './bundle-paths.ts'
import { clearTextProblems, literalSecrets } from './packed-secrets.ts'
import { RecordingFiles, STDIN_NAME } from './recording-files.ts'
import { siteNeeds } from './site-needs.ts'
import { relativeMountProblems, type Template } from './template.ts'
import { VariableSurvey, decidesContent } from './variable-survey.ts'
import { packMounts } from './packed-mounts.ts'

/**
 * The manifest holds the files in Base64, and may have 16 MiB.
 * @limit bundles Stack files and configs in a bundle.
 */
const FILES_BYTES_MAX = 10 * 1024 * 1024

export interface TemplateOptions {
  readonly environment: Variables
  readonly dialect?: Template['dialect']
  /** Chooses the stack's name, given the `name` in its files. */
  readonly chooseName: (projectName: string | undefined) => string
  /** The settings, secrets and files whose findings in `clear-text.ts` the user has dismissed. */
  readonly notSecret: readonly string[]
  /** Whether to pack the version-control data in mounted folders. */
  readonly includesVcs?: boolean
}

export interface PackedTemplate {
  readonly name: string
  readonly template: Template
  /** The stack, without the values that depend on the site. */
  readonly stack: Stack
  readonly notices: readonly string[]
}

/** @throws INVALID_ARGUMENT with one line for each problem */
export function packTemplate(paths: readonly string[], options: TemplateOptions): PackedTemplate {
  try {
    return pack(paths, options)
  } catch (error) {
    throw errorWithFileNames(error)
  }
}

function pack(paths: readonly string[], options: TemplateOptions): PackedTemplate {
  const directory = dirname(resolve(paths[0] ?? '-'))
  const stackFiles = paths.map((path) => (path === '-' ? STDIN_NAME : relative(directory, path)))
  const files = new RecordingFiles(directory, options)
  const creator = creatorVariables(join(directory, '.env'), options)
  const survey = new VariableSurvey(creator)
  const { dialect } = options
  const project = dialect && { COMPOSE_PROJECT_NAME: creator['COMPOSE_PROJECT_NAME'] }
  const environment = { ...project, COMPOSE_PROFILES: creator['COMPOSE_PROFILES'] || '*' }
  const loaded = explainUnsetVariables(survey, () =>
    loadStack(stackFiles.map(loaderPath), {
      access: files,
      environment,
      dialect,
      expand: survey.expand,
    }),
  )
  const name = options.chooseName(loaded.projectName)
  const stack = withBuiltImageNames(loaded.stack, name)
  const fixedNames = new Set(
    survey.uses.filter(({ path }) => decidesContent(path)).map((use) => use.name),
  )
  const open = survey.uses.filter(
    (use) => !fixedNames.has(use.name) && !Object.hasOwn(project ?? {}, use.name),
  )
  const mistakes = findMistakes({ ...loaded, stack }, name)
  // A value that was left out can make a correct service look wrong.
  const isComplete = !survey.uses.some((use) => use.isMissing && use.path[0] === 'services')
  const mounts = packMounts(stack, files)
  refuse([
    ...mounts.problems,
    ...(Object.keys(stack.services).length === 0 ? ['the stack has no services'] : []),
    ...readConfigs(loaded),
    ...(isComplete ? mistakes : []),
    ...relativeMountProblems(stack),
    ...literalSecrets(files, survey.files),
    ...clearTextProblems(files, { stack, creator, notSecret: options.notSecret }),
    ...sizeProblems(files),
  ])
  const needs = siteNeeds(loaded, name, open)
  const template = {
    ...(dialect && { dialect }),
    ...files.mountFields(),
    stackFiles,
    files: [...files.read].map(([file, bytes]) => ({ name: file, data: bytes.toString('base64') })),
    fixed: [...fixedNames].map((variable) => ({
      name: variable,
      value: creator[variable] ?? null,
    })),
    ...needs,
    variables: needs.variables.filter((variable) => !fixedNames.has(variable.name)),
  }
  const notices = [
    ...loaded.notices,
    ...mounts.notices,
    ...[...mistakes, ...unbuiltWarnings(stack)].map((text) => `WARNING: ${text}`),
  ]
  return { name, template, stack, notices: notices.map(withFileNames) }
}

/** The notices about `.env` are dropped, because most of its variables are not used here. */
function creatorVariables(file: string, { environment, dialect }: TemplateOptions): Variables {
  const set = Object.entries(environment).filter(([, value]) => value !== undefined)
  const outer = copyVariables(Object.fromEntries(set))
  if (localFiles.kindOf(file) !== 'file') return outer
  return withDotEnv({ file, text: localFiles.readText(file), dialect }, outer, () => undefined)
}

/** An unset variable in a file's name also makes loading fail, but with a less helpful error. */
function explainUnsetVariables(survey: VariableSurvey, load: () => LoadedStack): LoadedStack {
  try {
    return load()
  } finally {
    refuse(
      survey.uses
        .filter(({ path, isMissing }) => isMissing && decidesContent(path))
        .map(
          ({ name, location }) =>
            `${location}: the variable ${name} names an image or a file, so a site cannot choose ` +
            'it; set it in the environment or in .env when you create the bundle',
        ),
    )
  }
}

function unbuiltWarnings({ services }: Stack): string[] {
  return Object.entries(services)
    .filter(([, { build }]) => build !== undefined)
    .map(
      ([name, { image }]) =>
        `service ${name} is not built, so the bundle gets the existing image ${image}; if its ` +
        'source has changed, run skein build or skein deploy first',
    )
}

function refuse(problems: readonly string[]): void {
  if (problems.length === 0) return
  const lines = [...new Set(problems), 'No bundle was created.']
  throw new SwarmError('INVALID_ARGUMENT', lines.join('\n'))
}

/** Returns the message of the error that `action` throws, if it does. */
function problemOf({ withLocation }: LoadedStack, action: () => unknown): string[] {
  try {
    withLocation(action)
    return []
  } catch (error) {
    if (!isSwarmError(error)) throw error
    return [error.message]
  }
}

/** Reads the configs' files, so that they are packed. Returns the problems. */
function readConfigs(loaded: LoadedStack): string[] {
  return Object.entries(loaded.stack.configs).flatMap(([key, { file, external }]) => {
    if (file === undefined || external === true) return []
    if (!isDotEnv(file)) return problemOf(loaded, () => loaded.access.readBytes(file))
    const message = 'a .env file is never packed; make it a secret, so that each site supplies it'
    return [loaded.errorAt(['configs', key, 'file'], message).message]
  })
}

/** Finds the mistakes that would otherwise come to light only at a site. */
function findMistakes(loaded: LoadedStack, name: string): string[] {
  const { stack } = loaded
  const idsOf = (kind: 'secrets' | 'configs'): Map<string, string> =>
    new Map(Object.keys(stack[kind]).map((key) => [objectName({ stack, name }, kind, key), '']))
  const context = { stack, name, secrets: idsOf('secrets'), configs: idsOf('configs') }
  return [
    ...problemOf(loaded, () => startOrder(stack.services)),
    ...Object.keys(stack.services).flatMap((key) =>
      problemOf(loaded, () => buildServiceSpec(key, context)),
    ),
  ]
}

function sizeProblems({ read }: RecordingFiles): string[] {
  const sizeBytes = read.values().reduce((sum, { length }) => sum + length, 0)
  if (sizeBytes <= FILES_BYTES_MAX) return []
  return [`the stack's files have ${sizeBytes} bytes, and the limit is ${FILES_BYTES_MAX}`]
}
