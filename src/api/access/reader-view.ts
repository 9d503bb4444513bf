/**
 * Limits what read-only users can see (docs/reference/access.md). Secrets are masked by field name
 * in every JSON response, so new routes are covered automatically.
 */
import { Readable } from 'node:stream'
import { SwarmError } from '../../base/errors.ts'
import type { LoggedEvent } from '../../base/event-log.ts'
import { withoutPasswords } from '../../store/specs/local-volume.ts'
import { FULL_ACCESS_GROUP, HIDDEN, type Caller } from '../../http/callers.ts'
import { json, type Reply } from '../../http/reply.ts'
import { readBody } from '../../http/request.ts'

/** The values in a build step: `ENV KEY=…`, `ENV KEY …`, `RUN |1 KEY=… make`. */
const BUILD_STEP_VALUES = /(=|\bENV\s+[^\s=]+\s)[^]*/i

/** The arguments in an action such as `exec_start: mysql -pPASSWORD`. */
const EXEC_ARGUMENTS = /^(exec_\w+: \S*\s)[^]+/

/** Template text in an expansion error, and a check's output as releases up to 0.3.0 report it. */
const ERROR_DETAILS = /(unhealthy container: |expanding template )[^]*/

/** A runtime quotes a command that it cannot run, which may be a whole command line by mistake. */
const FAILED_COMMAND = /(exec: |executable file )(?!["`][\w./-]+["`])["`][^]*/
const FAILURE =
  /(?:(?:executable file )?not found(?: in \$PATH)?|no such file or directory|permission denied)/gi

/** Masks the parts of a task's error, or of a text that ends with one, that may hold secrets. */
export function redactError(text: string): string {
  return text.replace(ERROR_DETAILS, `$1${HIDDEN}`)
}

/** Masks a command that could not be run, unless it is only the name of a program. */
export function redactFailedCommand(text: string): string {
  return text.replace(FAILED_COMMAND, (rest, prefix: string) => {
    return `${prefix}"${HIDDEN}": ${rest.match(FAILURE)?.at(-1) ?? 'failed'}`
  })
}

/** Returns the reply with everything masked that `caller` may not see. */
export function redactReply<R extends Reply>(caller: Caller | undefined, reply: R): R {
  if (caller?.access !== 'read' || reply.type !== 'json') return reply
  return { ...reply, body: JSON.parse(JSON.stringify(reply.body ?? null), hideSecrets) }
}

/**
 * Masks the inspection of a container or an exec that another node has sent. That node has masked
 * it too, but an older release knows fewer of the fields.
 */
export async function redactRelayedReply(
  caller: Caller | undefined,
  path: string,
  reply: Reply,
): Promise<Reply> {
  if (caller?.access !== 'read' || !/\/json\/?$/.test(path)) return reply
  if (reply.type !== 'bytes' || reply.status !== 200 || reply.chunks === undefined) return reply
  const body = await readBody(Readable.from(reply.chunks))
  return json(JSON.parse(Buffer.from(body).toString(), hideSecrets))
}

/** Masks the arguments of an exec command, which often include passwords. */
export function redactEvent(caller: Caller | undefined, event: LoggedEvent): LoggedEvent {
  if (caller?.access !== 'read') return event
  return { ...event, action: event.action.replace(EXEC_ARGUMENTS, `$1${HIDDEN}`) }
}

function hidePasswords(value: unknown): unknown {
  return typeof value === 'string' ? withoutPasswords(value) : value
}

function hideSecrets(name: string, value: unknown): unknown {
  switch (name.toLowerCase()) {
    case 'env':
      return hideEnvironment(value)
    case 'createdby':
    case 'onbuild':
      return hide(value, BUILD_STEP_VALUES)
    case 'buildcache':
      return hideCachedSteps(value)
    // Options of a volume, such as a CIFS share.
    case 'o':
    case 'device':
      return hidePasswords(value)
    // The reason for a problem quotes the error of a task.
    case 'err':
    case 'error':
    case 'reason':
      return hide(value, ERROR_DETAILS)
    case 'health':
      return hideCheckOutput(value)
    // The arguments of an exec command.
    case 'processconfig':
      return { ...Object(value), arguments: hide(Object(value).arguments, /()[^]+/) }
    case 'jointokens':
      return Object.fromEntries(Object.keys(Object(value)).map((role) => [role, HIDDEN]))
    case 'unlockkey':
      return value === '' ? value : HIDDEN
    default:
      return value
  }
}

function hideEnvironment(variables: unknown): unknown {
  return Array.isArray(variables) ? hide(variables, /(=)[^]*/) : variables
}

function hideCheckOutput(health: unknown): unknown {
  const { Log: results } = Object(health) as { readonly Log?: unknown }
  if (!Array.isArray(results)) return health
  return { ...Object(health), Log: results.map((result) => ({ ...result, Output: HIDDEN })) }
}

function hideCachedSteps(records: unknown): unknown {
  if (!Array.isArray(records)) return records
  return records.map((record: { readonly Description?: unknown }) => {
    return { ...record, Description: hide(record.Description, BUILD_STEP_VALUES) }
  })
}

/**
 * Masks the text that `pattern` matches, except for its first capture group. `value` is a string or
 * a list of strings.
 */
function hide(value: unknown, pattern: RegExp): unknown {
  if (Array.isArray(value)) return value.map((item) => hide(item, pattern))
  return typeof value === 'string' ? value.replace(pattern, `$1${HIDDEN}`) : value
}

const PS_FLAGS = '[aAuxwflFjHLT]'
const PS_COLUMN =
  '(?:pid|ppid|pgid|sid|tid|nlwp|user|uid|group|gid|comm|args|cmd|command|stat|state|tty|ni|nice|' +
  'pri|psr|time|etime|etimes|start|stime|lstart|pcpu|%cpu|pmem|%mem|rss|vsz|wchan)'
const PS_COLUMNS = `${PS_COLUMN}(?:,${PS_COLUMN})*`

/**
 * ps(1) arguments that cannot reveal environment variables. `-e` selects all processes, but when ps
 * cannot parse its arguments as Unix options it tries them as BSD options, where `e` prints
 * environments (`-ex`). So `-e` is allowed only in combinations that are valid Unix options.
 */
const SAFE_PS_ARGUMENTS = [
  new RegExp(`^(?:-?${PS_FLAGS}+ )*(?:-?${PS_FLAGS}+|-?${PS_FLAGS}*o ${PS_COLUMNS})?$`),
  new RegExp(`^-e(?:(?:f|F|l|lf|Lf)?w{0,2}|(?: -)?o ${PS_COLUMNS})$`),
]

/** @throws PERMISSION_DENIED when the `ps_args` of `top` could reveal environment variables */
export function assertSafePsArguments(query: URLSearchParams): void {
  const args = (query.get('ps_args') ?? '').trim().replaceAll(/\s+/g, ' ')
  if (SAFE_PS_ARGUMENTS.some((pattern) => pattern.test(args))) return
  throw new SwarmError(
    'PERMISSION_DENIED',
    `top: the ps options ${JSON.stringify(args)} could reveal environment variables and require ` +
      `membership of the ${FULL_ACCESS_GROUP} group; read-only users can use -ef, aux or -eo pid,args`,
  )
}
