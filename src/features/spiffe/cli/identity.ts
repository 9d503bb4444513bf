/** The `show`, `update`, `rotate` and `bundle` commands of `skein identity`. */
import { X509Certificate } from 'node:crypto'
import type { IdentityJson } from '../api-types.ts'
import { pluralise } from '../../../base/wording.ts'
import { formatGoDuration, parseDuration } from '../../../formats/quantity.ts'
import { field } from '../../../cli/output/node-text.ts'
import {
  CommandError,
  OBJECT_FORMAT_FLAG,
  invalidFlag,
  type Command,
} from '../../../cli/parser/command.ts'
import { printObject } from '../../../cli/commands/inspect.ts'

const DAY_NS = 86_400e9

export const show: Command = {
  usage: '[OPTIONS]',
  short: 'Show the trust domain, the roots and the SPIFFE ID of each service',
  minimum: 0,
  maximum: 0,
  flags: [OBJECT_FORMAT_FLAG],
  async run(context, args) {
    const identity = await context.client.request('GET /skein/identity')
    if (!(await printObject(context, args, identity))) context.console.write(identityText(identity))
    return 0
  },
}

export const update: Command = {
  usage: '[OPTIONS]',
  short: 'Set the trust domain or the lifetime of certificates',
  minimum: 0,
  maximum: 0,
  flags: [
    {
      name: 'lifetime',
      kind: 'string',
      value: 'duration',
      help: 'Lifetime of new certificates, such as 12h or 30d (initially 90d)',
    },
    {
      name: 'trust-domain',
      kind: 'string',
      value: 'name',
      help: 'Trust domain, such as example.org; it cannot change while a service has an identity',
    },
  ],
  async run({ client, console }, args) {
    const lifetime = args.text('lifetime')
    const TrustDomain = args.text('trust-domain')
    if (lifetime === undefined && TrustDomain === undefined) {
      throw new CommandError('specify --trust-domain, --lifetime or both', { showUsage: true })
    }
    const body = {
      TrustDomain,
      Lifetime: lifetime === undefined ? undefined : parseLifetime(lifetime),
    }
    const identity = await client.request('POST /skein/identity/update', { body })
    console.write(identityText(identity))
    if (lifetime !== undefined && identity.Services.length > 0) {
      console.writeError(
        'Existing certificates keep their lifetime. To replace them now: skein identity rotate\n',
      )
    }
    return 0
  },
}

export const rotate: Command = {
  usage: '[OPTIONS]',
  short: 'Replace the root that signs identities, without interrupting services',
  minimum: 0,
  maximum: 0,
  flags: [
    {
      name: 'force',
      short: 'f',
      kind: 'boolean',
      help: 'Replace all roots within seconds, without waiting for nodes that are offline',
    },
  ],
  async run({ client, console }, args) {
    const query = args.flag('force') ? { force: '1' } : {}
    const { Rotation } = await client.request('POST /skein/identity/rotate', { query })
    if (!args.flag('force')) {
      console.write('Started the rotation. To follow it: skein identity show\n')
      return 0
    }
    if (Rotation === 'urgent') {
      throw new CommandError(
        'the old roots are still trusted, because the leader has not finished the rotation. It ' +
          'continues by itself. To follow it: skein identity show',
      )
    }
    console.write(
      'Replaced all roots. Give outside systems the new bundle: skein identity bundle\n',
    )
    return 0
  },
}

export const bundle: Command = {
  usage: '[OPTIONS]',
  short: "Print the root certificates that verify the swarm's identities, in PEM format",
  minimum: 0,
  maximum: 0,
  flags: [
    {
      name: 'spiffe',
      kind: 'boolean',
      help: 'Print a SPIFFE bundle (JSON), which also has the keys that verify tokens',
    },
  ],
  async run({ client, console }, args) {
    const document = await client.request('GET /skein/identity/bundle')
    const certificates = document.keys
      .flatMap(({ x5c = [] }) => x5c)
      .map((base64) => new X509Certificate(Buffer.from(base64, 'base64')).toString())
    console.write(
      args.flag('spiffe') ? `${JSON.stringify(document, undefined, 2)}\n` : certificates.join(''),
    )
    return 0
  },
}

/** Accepts days as well as Go's units. Returns nanoseconds. */
function parseLifetime(text: string): number {
  const duration = text.trim().toLowerCase()
  const inHours = duration.replace(/^(\d+(?:\.\d+)?)d/, (_, days) => `${Number(days) * 24}h`)
  const lifetimeNs = parseDuration(inHours)
  if (!Number.isNaN(lifetimeNs)) return lifetimeNs
  throw invalidFlag('lifetime', text, 'expected a duration such as 12h or 30d')
}

function identityText(identity: IdentityJson): string {
  const { Lifetime: lifetimeNs, Roots: roots, Services: services } = identity
  const days = lifetimeNs / DAY_NS
  const lines = [
    field('Trust Domain', identity.TrustDomain),
    field(
      'Lifetime',
      Number.isInteger(days) ? pluralise(days, 'day') : formatGoDuration(lifetimeNs),
    ),
    field('Rotation', rotationText(identity)),
    roots.length === 0 ? field('Roots', 'none yet') : 'Roots:',
    ...roots.map(({ ID, State }) => field(` ${State}`, ID)),
    services.length === 0 ? field('Services', 'none') : 'Services:',
    ...services.map(({ Name, SpiffeID }) => field(` ${Name}`, SpiffeID)),
  ]
  return lines.map((line) => `${line}\n`).join('')
}

function rotationText({
  Rotation: rotation,
  WaitingFor: nodes,
  Roots: roots,
}: IdentityJson): string {
  if (rotation === 'none') return rotation
  if (nodes.length > 0) return `${rotation}, waiting for ${nodes.join(', ')}`
  const isLastStep = rotation === 'planned' && roots.some(({ State }) => State === 'retiring')
  return `${rotation}, ${isLastStep ? 'waiting up to 5 minutes for old tokens to expire' : 'in progress'}`
}
