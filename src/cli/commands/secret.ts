/** The `create`, `ls`, `inspect` and `rm` commands of `skein secret` and `skein config`. */
import { CommandError, FILTER_FLAG, FORMAT_FLAG, QUIET_FLAG } from '../parser/command.ts'
import type { Command } from '../parser/command.ts'
import { parseFilters } from '../flags/filters.ts'
import { agoText, byName, labelsText } from '../output/human.ts'
import { field, labelLines } from '../output/node-text.ts'
import { parsePairs } from '../flags/service-parts.ts'
import { SwarmApi, filterQuery } from '../../client/swarm-api.ts'
import { printRows } from '../output/table.ts'
import { printWarnings } from './print-warnings.ts'
import { runForEach } from './run-for-each.ts'
import { openInput } from '../client/input.ts'
import { INSPECT_FLAGS, PRETTY_FLAG, inspectAll } from './inspect.ts'
import type { SecretOrConfigJson } from '../../api/secrets/secret-json.ts'
import { readPast } from '../../base/bounded-read.ts'

/**
 * Maximum amount of content to read. The daemon's limit is lower, so the daemon rejects oversized
 * content with its own error message.
 */
const CONTENT_BYTES_MAX = 1024 * 1024

type Kind = 'secret' | 'config'

export const secret = buildCommands('secret')
export const config = buildCommands('config')

function buildCommands(
  kind: Kind,
): Readonly<Record<'create' | 'list' | 'inspect' | 'remove', Command>> {
  return {
    create: createCommand(kind),
    list: listCommand(kind),
    inspect: inspectCommand(kind),
    remove: removeCommand(kind),
  }
}

function createCommand(kind: Kind): Command {
  return {
    usage: `[OPTIONS] ${kind.toUpperCase()} file|-`,
    short: `Create a ${kind} from a file or STDIN`,
    examples: [
      {
        help: `Create a ${kind} from a file`,
        line: `skein ${kind} create site-${kind} ./site-${kind}.txt`,
      },
      {
        help: `Create a ${kind} from the output of a command`,
        line: `openssl rand -hex 16 | skein ${kind} create session-id -`,
      },
    ],
    minimum: 1,
    maximum: 2,
    flags: [
      { name: 'label', short: 'l', kind: 'list', help: `Set metadata on a ${kind}` },
      {
        name: 'template-driver',
        kind: 'string',
        help: 'Template driver that expands the content for each task ("golang")',
      },
    ],
    async run(context, args) {
      const { client, console } = context
      const [Name = '', path] = args.positionals
      if (path === undefined) {
        throw new CommandError(`specify a file that contains the ${kind}, or - for STDIN`)
      }
      const driver = args.text('template-driver')
      const created = await new SwarmApi(client).createSecretOrConfig(`${kind}s`, {
        Name,
        Labels: parsePairs(args.list('label')),
        Data: (await readContent(path)).toString('base64'),
        ...(driver === undefined ? {} : { Templating: { Name: driver } }),
      })
      printWarnings(context, created)
      console.write(`${created.ID}\n`)
      return 0
    },
  }
}

function listCommand(kind: Kind): Command {
  return {
    usage: '[OPTIONS]',
    short: `List ${kind}s`,
    minimum: 0,
    maximum: 0,
    flags: [FILTER_FLAG, FORMAT_FLAG, QUIET_FLAG],
    async run(context, args) {
      const query = filterQuery(parseFilters(args))
      const objects = await new SwarmApi(context.client).secretsOrConfigs(`${kind}s`, query)
      const nowMs = context.now()
      const rows = objects
        .toSorted((a, b) => byName(a.Spec.Name, b.Spec.Name))
        .map(({ ID, Spec, CreatedAt, UpdatedAt }) => ({
          ID,
          Name: Spec.Name,
          CreatedAt: agoText(CreatedAt, nowMs),
          UpdatedAt: agoText(UpdatedAt, nowMs),
          Labels: labelsText(Spec.Labels),
        }))
      await printRows(context, rows, {
        args,
        identifier: 'ID',
        columns: [
          ['ID', 'ID'],
          ['NAME', 'Name'],
          ['CREATED', 'CreatedAt'],
          ['UPDATED', 'UpdatedAt'],
        ],
      })
      return 0
    },
  }
}

function inspectCommand(kind: Kind): Command {
  const name = kind.toUpperCase()
  return {
    usage: `[OPTIONS] ${name} [${name}...]`,
    short: `Display detailed information on one or more ${kind}s`,
    minimum: 1,
    flags: [...INSPECT_FLAGS, PRETTY_FLAG],
    run(context, args) {
      const api = new SwarmApi(context.client)
      const load = (reference: string): Promise<SecretOrConfigJson> =>
        api.secretOrConfig(`${kind}s`, reference)
      return inspectAll(context, args, { load, text: prettyText })
    },
  }
}

function removeCommand(kind: Kind): Command {
  const name = kind.toUpperCase()
  return {
    usage: `${name} [${name}...]`,
    short: `Remove one or more ${kind}s`,
    minimum: 1,
    flags: [],
    run: (context, args) =>
      runForEach(context, args.positionals, async (reference) => {
        await context.client.call('DELETE', `/${kind}s/${encodeURIComponent(reference)}`)
        return reference
      }),
  }
}

/** @throws CommandError if the file cannot be opened */
export async function readContent(path: string): Promise<Buffer> {
  return await readPast(await openInput('content', path), CONTENT_BYTES_MAX)
}

function prettyText({ ID, Spec, CreatedAt, UpdatedAt }: SecretOrConfigJson): string {
  const lines = [
    field('ID', ID),
    field('Name', Spec.Name),
    ...labelLines('Labels', Spec.Labels),
    field('Created at', CreatedAt),
    field('Updated at', UpdatedAt),
  ]
  const content = Spec.Data === undefined ? [] : ['Data:', Buffer.from(Spec.Data, 'base64')]
  return [...lines, ...content].map((line) => `${line.toString()}\n`).join('')
}
