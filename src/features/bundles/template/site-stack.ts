/**
 * Fills in a template for one site. The loader can read only the files in the bundle, and only the
 * variables that the operator has given. The files of secrets are the one exception.
 */
import { existsSync, realpathSync } from 'node:fs'
import { relative, resolve, sep } from 'node:path'
import { invalidArgument } from '../../../base/errors.ts'
import { withTimeLimit } from '../../../base/time-limit.ts'
import { nameList } from '../../../base/wording.ts'
import { withBuiltImageNames } from '../../../compose/builds.ts'
import { fileError } from '../../../compose/errors.ts'
import type { FileAccess } from '../../../compose/file-access.ts'
import { isReferenced } from '../../../compose/file-references.ts'
import type { Variables } from '../../../compose/interpolate.ts'
import { loadStack, type LoadedStack } from '../../../compose/load.ts'
import { localFiles } from '../../../compose/local-files.ts'
import type { SecretOrConfig } from '../../../compose/schema.ts'
import { decodeSource } from '../../../compose/source-text.ts'
import { objectName } from '../../../compose/stack-names.ts'
import { STACK_DIRECTORY, fileName, isDotEnv, loaderPath, withFileNames } from './bundle-paths.ts'
import { dotEnvOf, relativeMountProblems, type Template } from './template.ts'
import { VariableSurvey, secretOf } from './variable-survey.ts'

/** A channel loads the stack in the daemon. 200 services take about 0.2 s on a server. */
const LOAD_TIMEOUT_MS = 5_000

export interface Site {
  readonly variables: Variables
  readonly hasEnvFile: boolean
  /** The directory in which the files of secrets are looked up, if any. */
  readonly directory: string | undefined
  /** The files that the operator has named, by the secret's key or its name in the swarm. */
  readonly secretFiles: ReadonlyMap<string, string>
  /** The contents that a channel has stored, named in the same way. A stack need not use them. */
  readonly storedSecrets?: ReadonlyMap<string, Buffer>
  /** The names of the secrets that the swarm has. */
  readonly secrets: ReadonlySet<string>
}

export interface SiteStack {
  readonly loaded: LoadedStack
  /** What the site has not supplied. The stack must not be deployed unless this is empty. */
  readonly problems: readonly string[]
  /** Whether every value is known, so that further checks of the stack are meaningful. */
  readonly isComplete: boolean
  readonly notices: readonly string[]
}

/** @throws INVALID_ARGUMENT, whose message needs `withFileNames` */
export function loadSiteStack(name: string, template: Template, site: Site): SiteStack {
  return new SiteLoader(name, template, site).load()
}

class SiteLoader {
  readonly #name: string
  readonly #template: Template
  readonly #site: Site
  #survey = new VariableSurvey()
  readonly #problems: string[] = []
  readonly #notices: string[] = []
  /** The contents of the site's secret files. Each is read once, because it may be a pipe. */
  readonly #secretFiles = new Map<string, Buffer>()

  constructor(name: string, template: Template, site: Site) {
    this.#name = name
    this.#template = template
    this.#site = site
  }

  load(): SiteStack {
    const { fixed, stackFiles, dialect } = this.#template
    const overrides = fixed.map(({ name, value }) => [name, value ?? undefined] as const)
    const project = dialect && { COMPOSE_PROJECT_NAME: this.#name }
    const environment = { ...this.#site.variables, ...project, ...Object.fromEntries(overrides) }
    const access = this.#bundleFiles()
    const load = (): LoadedStack => {
      // An interrupted attempt has filled part of its survey.
      this.#survey = new VariableSurvey()
      const { expand } = this.#survey
      return loadStack(stackFiles.map(loaderPath), { access, environment, dialect, expand })
    }
    const loaded = withTimeLimit(`stack ${this.#name}`, load, LOAD_TIMEOUT_MS)
    const isComplete = this.#checkVariables(loaded)
    this.#checkSecretFlags(loaded)
    const secrets = Object.entries(loaded.stack.secrets).map(
      ([key, secret]) => [key, this.#supplySecret(loaded, key, secret)] as const,
    )
    const named = withBuiltImageNames(loaded.stack, this.#name)
    const stack = { ...named, secrets: Object.fromEntries(secrets) }
    const readBytes = (path: string): Buffer =>
      this.#secretFiles.get(path) ?? access.readBytes(path)
    for (const given of this.#site.storedSecrets?.keys() ?? []) {
      const isUsed = secrets.some(([key, secret]) => {
        const names = [key, objectName({ stack, name: this.#name }, 'secrets', key)]
        return names.includes(given) && secret.file !== undefined
      })
      if (!isUsed) this.#notices.push(`The stack does not use --secret ${given}.`)
    }
    return {
      loaded: { ...loaded, stack, access: { ...access, readBytes } },
      problems: [...this.#problems, ...relativeMountProblems(stack)].map(withFileNames),
      isComplete,
      notices: [...loaded.notices, ...this.#ignoredVariables(), ...this.#notices].map(
        withFileNames,
      ),
    }
  }

  #bundleFiles(): FileAccess {
    const files = new Map(this.#template.files.map(({ name, data }) => [name, data]))
    const readBytes = (path: string): Buffer => {
      const data = files.get(fileName(path))
      if (data === undefined) throw fileError(path, 'this file is not in the bundle')
      return Buffer.from(data, 'base64')
    }
    // A name without a value takes the variable's value, which may have quotes or several lines.
    const dotEnv = Object.keys(this.#site.variables).join('\n')
    const { links = [], owner } = this.#template
    const mounted = Map.groupBy(this.#template.mounted ?? [], ({ name }) => name)
    return {
      describe(path, { followsLink }) {
        const entry = mounted.get(fileName(path))?.find((item) => item.followsLink === followsLink)
        if (entry !== undefined) return entry.info
        throw fileError(path, 'this path is not in the bundle; use an absolute path on the node')
      },
      resolveLinks: (path) =>
        loaderPath(links.find(({ name }) => name === fileName(path))?.target ?? fileName(path)),
      projectOwner: () => owner,
      workingDirectory: () => STACK_DIRECTORY,
      kindOf: (path) => (isDotEnv(path) || files.has(fileName(path)) ? 'file' : undefined),
      readText: (path, options) =>
        isDotEnv(path) ? dotEnv : decodeSource(readBytes(path), path, options),
      readBytes,
    }
  }

  /** Reports the missing variables, except those that only a secret needs. */
  #checkVariables({ stack, variables }: LoadedStack): boolean {
    const missing = this.#survey.uses.filter((use) => use.isMissing && !secretOf(use.path))
    for (const [name, uses] of Map.groupBy(missing, (use) => use.name)) {
      const reason = uses.find((use) => use.reason !== '')?.reason
      const locations = nameList([...new Set(uses.map(({ location }) => location))])
      this.#problems.push(
        `variable ${name} is not set (${locations})${reason ? `: ${reason}` : ''}`,
      )
    }
    for (const [key, { environment: name }] of Object.entries(stack.configs)) {
      if (name === undefined || variables[name] !== undefined) continue
      this.#problems.push(`variable ${name} is not set (config ${key})`)
    }
    for (const [key, service] of Object.entries(stack.services)) {
      const entry = dotEnvOf(service)
      if (entry === undefined || entry.required === false || this.#site.hasEnvFile) continue
      this.#problems.push(`service ${key} reads .env, which each site supplies with --env-file`)
    }
    return this.#problems.length === 0
  }

  #ignoredVariables(): string[] {
    const { fixed, variables, secrets, dotEnvServices } = this.#template
    const given = this.#site.variables
    const overruled = fixed
      .filter(({ name, value }) => Object.hasOwn(given, name) && given[name] !== value)
      .map(({ name }) => `The variable ${name} is ignored, because the bundle has fixed it.`)
    const known = new Set([
      ...[...fixed, ...variables, ...this.#survey.uses].map(({ name }) => name),
      ...secrets.flatMap((secret) => secret.variables),
    ])
    const unused = Object.keys(given).filter((name) => !known.has(name))
    if (unused.length === 0 || dotEnvServices.length > 0) return overruled
    return [...overruled, `The stack does not use these variables: ${nameList(unused, 10)}.`]
  }

  #checkSecretFlags({ stack }: LoadedStack): void {
    const secrets = Object.entries(stack.secrets).map(([key, secret]) => {
      return { ...secret, key, name: objectName({ stack, name: this.#name }, 'secrets', key) }
    })
    for (const given of this.#site.secretFiles.keys()) {
      const secret = secrets.find(({ key, name }) => given === key || given === name)
      if (secret === undefined || secret.driver !== undefined) {
        this.#problems.push(`--secret ${given}: the stack has no such secret`)
      } else if (secret.external === true) {
        const command = this.#site.secrets.has(secret.name) ? 'rotate' : 'create'
        const advice = `use: skein secret ${command} ${secret.name} FILE`
        this.#problems.push(`--secret ${given}: the secret is external; ${advice}`)
      }
    }
  }

  /** Returns the secret with the site's content. Without any, it refers to the swarm's secret. */
  #supplySecret(loaded: LoadedStack, key: string, secret: SecretOrConfig): SecretOrConfig {
    const { file, content: _content, environment, external, ...settings } = secret
    const name = objectName({ stack: loaded.stack, name: this.#name }, 'secrets', key)
    if (external === true || secret.driver !== undefined) return secret
    const given = this.#givenSecret({ key, name })
    if (given !== undefined) return { ...settings, file: given }
    const unset = this.#survey.uses
      .filter(({ path, isMissing }) => isMissing && secretOf(path) === key)
      .map((use) => use.name)
    if (environment !== undefined && !loaded.variables[environment]) unset.push(environment)
    if (unset.length === 0 && file === undefined) return secret
    const path = unset.length === 0 ? sitePath(this.#site.directory, file ?? '') : undefined
    if (path !== undefined && localFiles.kindOf(path) === 'file') {
      return { ...settings, file: this.#readSecret(name, path) }
    }
    const source = unset.length > 0 ? `set ${nameList(unset)}` : path && `create ${path}`
    return this.#existingSecret(loaded, { key, name, source })
  }

  /** Returns the loader's path for the content that `--secret` has supplied, if any. */
  #givenSecret({ key, name }: { key: string; name: string }): string | undefined {
    const { secretFiles, storedSecrets } = this.#site
    const path = secretFiles.get(key) ?? secretFiles.get(name)
    if (path !== undefined) return this.#readSecret(name, path)
    const stored = storedSecrets?.get(key) ?? storedSecrets?.get(name)
    return stored && this.#holdSecret(name, stored)
  }

  /** `source` says how to supply the secret, if there is a way other than `--secret`. */
  #existingSecret(
    { stack }: LoadedStack,
    { key, name, source }: { key: string; name: string; source: string | undefined },
  ): SecretOrConfig {
    if (this.#site.secrets.has(name)) this.#notices.push(`Secret ${name} keeps its current value.`)
    else if (isReferenced(stack, 'secrets', key)) {
      const advice = `${source === undefined ? '' : `${source}, or `}add: --secret ${key}=FILE`
      this.#problems.push(`secret ${name} is missing; ${advice}`)
      // The rehearsal needs some content, or it would report the secret a second time.
      return { name, content: 'missing' }
    }
    return { name, external: true }
  }

  #readSecret(name: string, path: string): string {
    const bytes = localFiles.readBytes(path)
    if (bytes.length === 0) throw invalidArgument(`secret ${name}: ${path} is empty`)
    this.#notices.push(`Secret ${name} is read from ${path === '-' ? 'standard input' : path}.`)
    return this.#holdSecret(name, bytes)
  }

  /** Returns a path that the loader never produces, so a config cannot refer to the content. */
  #holdSecret(name: string, bytes: Buffer): string {
    const key = `secret ${name}`
    this.#secretFiles.set(key, bytes)
    return key
  }
}

/**
 * Limits the files that a bundle can make the operator's machine read.
 *
 * Returns the path of a secret's file, or undefined if the operator must name it. The site's
 * directory is often a home directory, which has keys in hidden files, or a stick, whose symbolic
 * links may lead anywhere.
 */
function sitePath(directory: string | undefined, file: string): string | undefined {
  if (directory === undefined) return undefined
  const path = resolve(directory, fileName(file))
  if (!isVisibleIn(directory, path)) return undefined
  const isLinkedAway = existsSync(path) && !isVisibleIn(realpathSync(directory), realpathSync(path))
  return isLinkedAway ? undefined : path
}

/** A path that leaves the directory starts with `..`, so it counts as hidden. */
function isVisibleIn(directory: string, path: string): boolean {
  const names = relative(directory, path).split(sep)
  return names.every((name) => !name.startsWith('.'))
}
