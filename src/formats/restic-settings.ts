/**
 * Parses the description of a restic repository: the file of environment variables that restic's
 * users keep, to which an SSH key, lines of `known_hosts` and CA certificates may be appended.
 * Everything in it is secret, so errors name lines and known variables, but never a value.
 *
 * The meaning of an accepted file must never change, because a repository has been created with
 * its password as it was read. A doubtful value therefore gets only a warning.
 */
import { SwarmError } from '../base/errors.ts'
import { doubtAbout } from './ambiguous-values.ts'

export type RepositoryLocation =
  | { readonly type: 'directory'; readonly path: string }
  | { readonly type: 's3'; readonly certificates: string }
  | {
      readonly type: 'sftp'
      readonly user: string
      readonly host: string
      readonly port: string
      readonly privateKey: string
      readonly knownHosts: string
    }

export interface ResticSettings {
  readonly location: RepositoryLocation
  /** The environment for restic. */
  readonly variables: Readonly<Record<string, string>>
  /** Where the settings come from, such as `secret NAME`. */
  readonly subject: string
  /** About values that may have been meant differently. Each begins with the subject. */
  readonly warnings: readonly string[]
}

type Fail = (problem: string) => never

const RESTIC_VARIABLES = [
  'RESTIC_REPOSITORY',
  'RESTIC_PASSWORD',
  'RESTIC_COMPRESSION',
  'AWS_ACCESS_KEY_ID',
  'AWS_SECRET_ACCESS_KEY',
  'AWS_SESSION_TOKEN',
  'AWS_DEFAULT_REGION',
]

/** These are not passed to restic. Text that is appended without a name is added to them. */
const FILE_VARIABLES = ['SSH_PRIVATE_KEY', 'SSH_KNOWN_HOSTS', 'CA_CERTIFICATES']

/** Variables of restic that refer to something outside the file, with their replacements. */
const INDIRECT_VARIABLES: Readonly<Record<string, string>> = {
  RESTIC_PASSWORD_FILE: 'set RESTIC_PASSWORD',
  RESTIC_PASSWORD_COMMAND: 'set RESTIC_PASSWORD',
  RESTIC_REPOSITORY_FILE: 'set RESTIC_REPOSITORY',
  RESTIC_CACERT: 'append the certificate',
  RESTIC_CACHE_DIR: 'remove it',
  AWS_PROFILE: 'set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY',
  AWS_REGION: 'set AWS_DEFAULT_REGION',
}

const BLANK = /^[ \t]*(?:#.*)?\n/
const PEM_BLOCK = /^[ \t]*(-----BEGIN ([A-Z ]+)-----\n[^]*?-----END \2-----)[ \t]*\n?/
const KNOWN_HOST = /^[ \t]*((?:@\S+ )?\S+ (?:ssh|ecdsa|sk)-\S+ AAAA\S+)(?!\S).*\n/
const ASSIGNMENT = /^[ \t]*(?:export[ \t]+)?(\w+)[ \t]*=[ \t]*/
const QUOTED_VALUE = /^(?:'([^']*)'|"((?:[^"\\]|\\[^])*)")[ \t]*(?:#.*)?\n/
const SFTP_URL = /^sftp:\/\/(?:([^/]+)@)?(\[[\da-f:]+\]|[^/:@]+)(?::(\d+))?\/./i
const SFTP_PATH = /^sftp:(?!\/\/)(?:([^:]+)@)?([^:@]+):./
const PORT_IN_PATH = /^sftp:(?!\/\/)[^:]+:\d+[:/]/

/** @throws INVALID_ARGUMENT, with a message that begins with `subject` */
export function parseResticSettings(bytes: Uint8Array, subject: string): ResticSettings {
  const fail = (problem: string): never => {
    throw new SwarmError('INVALID_ARGUMENT', `${subject}: ${problem}`)
  }
  const { values, doubts } = readValues(decodeText(bytes), fail)
  const location = readLocation(values, fail)
  const variables = Object.fromEntries(
    [...values].filter(([name]) => RESTIC_VARIABLES.includes(name)),
  )
  if (PORT_IN_PATH.test(variables['RESTIC_REPOSITORY'] ?? '')) {
    const form = 'sftp://USER@HOST:PORT//PATH'
    doubts.push(`RESTIC_REPOSITORY has a number that is read as a directory; a port needs ${form}`)
  }
  return { location, variables, subject, warnings: doubts.map((doubt) => `${subject}: ${doubt}`) }
}

function readLocation(values: ReadonlyMap<string, string>, fail: Fail): RepositoryLocation {
  const required = (name: string, advice = ''): string =>
    values.get(name) || fail(`${name} is not set${advice}`)
  const repository = required('RESTIC_REPOSITORY')
  required('RESTIC_PASSWORD')
  const path = repository.replace(/^local:/, '')
  if (path.startsWith('/')) return { type: 'directory', path }
  if (repository.startsWith('s3:')) {
    // Without these, restic would look for the credentials of the machine.
    for (const name of ['AWS_ACCESS_KEY_ID', 'AWS_SECRET_ACCESS_KEY']) required(name)
    const certificates = values.get('CA_CERTIFICATES') ?? ''
    return { type: 's3', certificates }
  }
  const [, user = '', host = '', port = '22'] =
    SFTP_URL.exec(repository) ??
    SFTP_PATH.exec(repository) ??
    fail('RESTIC_REPOSITORY must be an absolute path, sftp:USER@HOST:PATH or s3:URL/BUCKET')
  if (!/^\w[\w.@-]*$/.test(user)) fail('RESTIC_REPOSITORY needs a user, as in sftp:USER@HOST:PATH')
  if (!/^[\w[][\w.:\]-]*$/.test(host)) fail('RESTIC_REPOSITORY has an invalid host name')
  const key = required('SSH_PRIVATE_KEY', "; append the private key's file")
  const knownHosts = required('SSH_KNOWN_HOSTS', '; append the output of ssh-keyscan HOST')
  const privateKey = `${key.replaceAll(String.raw`\n`, '\n').trim()}\n`
  const problem = keyProblem(privateKey)
  if (problem !== undefined) fail(problem)
  const server = { user, host: host.replaceAll(/[[\]]/g, ''), port }
  return { type: 'sftp', ...server, privateKey, knownHosts }
}

/** Accepts the byte order marks, encodings and line endings of editors on Windows. */
export function decodeText(bytes: Uint8Array): string {
  const encoding = bytes[0] === 0xff && bytes[1] === 0xfe ? 'utf-16le' : 'utf-8'
  return new TextDecoder(encoding).decode(bytes).replaceAll(/\r\n?/g, '\n')
}

function readValues(
  content: string,
  fail: Fail,
): { values: Map<string, string>; doubts: string[] } {
  if (content.includes('\0')) fail('it is not a text file')
  const text = `${content}\n`
  const values = new Map<string, string>()
  const doubts: string[] = []
  for (let rest = text, line = 1; rest !== '';) {
    const entry = readEntry(rest)
    if (typeof entry === 'string') return fail(`line ${line} ${entry}`)
    const { name, value = '', length } = entry
    const doubt = doubtAboutEntry(entry, values)
    if (doubt !== undefined) doubts.push(`${name} on line ${line} ${doubt}`)
    const earlier = FILE_VARIABLES.includes(name ?? '') ? values.get(name ?? '') : undefined
    if (name !== undefined) values.set(name, earlier ? `${earlier}\n${value}` : value)
    line += rest.slice(0, length).split('\n').length - 1
    rest = rest.slice(length)
  }
  return { values, doubts }
}

function doubtAboutEntry(
  { name = '', value, written = '' }: Entry,
  earlier: ReadonlyMap<string, string>,
): string | undefined {
  if (!RESTIC_VARIABLES.includes(name)) return undefined
  const isChanged = earlier.has(name) && earlier.get(name) !== value
  return isChanged ? 'replaces an earlier value; remove one of them' : doubtAbout(written)
}

interface Entry {
  readonly name?: string
  readonly value?: string | undefined
  /** The text after the `=` of an assignment. */
  readonly written?: string
  /** The number of characters that it takes up. */
  readonly length: number
}

/** Reads the entry at the start of `text`, or returns the problem with it. */
function readEntry(text: string): Entry | string {
  const blank = BLANK.exec(text)
  if (blank !== null) return { length: blank[0].length }
  const block = PEM_BLOCK.exec(text)
  if (block !== null) {
    const name = block[2] === 'CERTIFICATE' ? 'CA_CERTIFICATES' : 'SSH_PRIVATE_KEY'
    return { name, value: block[1], length: block[0].length }
  }
  const [prefix = '', name = ''] = ASSIGNMENT.exec(text) ?? []
  if ([...RESTIC_VARIABLES, ...FILE_VARIABLES].includes(name)) {
    const entry = readValue(text.slice(prefix.length))
    if (entry === undefined) return `has a quote that does not enclose the whole value of ${name}`
    const length = prefix.length + entry.length
    return { name, value: entry.value, length, written: text.slice(prefix.length, length) }
  }
  const host = KNOWN_HOST.exec(text)
  if (host !== null) return { name: 'SSH_KNOWN_HOSTS', value: host[1], length: host[0].length }
  if (Object.hasOwn(INDIRECT_VARIABLES, name))
    return `sets ${name}, which is not supported; ${INDIRECT_VARIABLES[name]} instead`
  if (name !== '') return `sets an unknown variable; use only ${RESTIC_VARIABLES.join(', ')}`
  if (text.startsWith('-----BEGIN')) return 'begins a key or certificate that does not end'
  if (/^(?:ssh|ecdsa)-/.test(text)) return 'is a public key; append the private key instead'
  return 'is not NAME=VALUE, a private key, a certificate or a line of known_hosts'
}

/** Quotes and comments work as in a shell, but nothing is expanded. */
function readValue(text: string): Entry | undefined {
  if (!/^["']/.test(text)) {
    const block = PEM_BLOCK.exec(text)
    if (block !== null) return { value: block[1], length: block[0].length }
    const line = text.slice(0, text.indexOf('\n') + 1)
    return { value: line.replace(/[ \t]#.*/, '').trim(), length: line.length }
  }
  const [all, single, double = ''] = QUOTED_VALUE.exec(text) ?? []
  if (all === undefined) return undefined
  return { value: single ?? double.replaceAll(/\\(["\\$`])/g, '$1'), length: all.length }
}

function keyProblem(key: string): string | undefined {
  const [, kind, body = ''] =
    /^-----BEGIN ([A-Z ]*)PRIVATE KEY-----\n([^]*)-----END/.exec(key) ?? []
  if (kind === undefined)
    return 'SSH_PRIVATE_KEY must be the content of a private key, not its path'
  // OpenSSH's format names the cipher after its magic string and a length.
  const isEncrypted =
    kind === 'OPENSSH '
      ? Buffer.from(body, 'base64').toString('latin1', 19, 23) !== 'none'
      : `${kind}${body}`.includes('ENCRYPTED')
  return isEncrypted ? 'the private key has a passphrase; use a key without one' : undefined
}
