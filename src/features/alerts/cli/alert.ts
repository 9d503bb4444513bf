/** The `add`, `ls`, `test` and `rm` commands of `skein alert`. */
import type { WebhookJson } from '../api-types.ts'
import { decodeSource } from '../../../compose/source-text.ts'
import { formatGoDuration } from '../../../formats/quantity.ts'
import { readKey } from '../../../cli/client/prompt.ts'
import { agoText, byName } from '../../../cli/output/human.ts'
import { printRows } from '../../../cli/output/table.ts'
import type { Arguments } from '../../../cli/parser/arguments.ts'
import { CommandError, FORMAT_FLAG, QUIET_FLAG } from '../../../cli/parser/command.ts'
import type { Command, CommandContext } from '../../../cli/parser/command.ts'
import { runForEach } from '../../../cli/commands/run-for-each.ts'
import { readInput } from '../../../cli/client/input.ts'
import { CREDENTIAL_BYTES_MAX, inputName } from '../../../base/bounded-read.ts'

/** A Teams workflow has the same kind of URL as other flows, and answers 202 to any body. */
const FLOW_URL = /^https:\/\/[^/]+\.(?:logic\.azure|api\.powerplatform)\.com[:/]/i

export const add: Command = {
  usage: '[OPTIONS] --webhook URL',
  short: 'Send a message to a webhook when a problem begins and when it ends',
  examples: [
    {
      help: 'Send alerts to a phone through ntfy',
      line: 'skein alert add --webhook https://ntfy.sh/YOUR-TOPIC',
    },
    {
      help: 'Keep the URL out of the shell history, and ignore brief problems',
      line: 'skein alert add --name ops --for 5m --webhook-file slack-url.txt',
    },
  ],
  minimum: 0,
  maximum: 0,
  flags: [
    {
      name: 'for',
      kind: 'duration',
      help: 'How long a problem must last, or be gone, before a message is sent (default 1m)',
    },
    {
      name: 'name',
      kind: 'string',
      help: 'Name of the webhook, which also appears in its messages (default: its type)',
    },
    {
      name: 'type',
      kind: 'string',
      help:
        'Type of body ("json", "slack", "ntfy", "alertmanager", "discord", "teams") ' +
        '(default: from the URL)',
    },
    {
      name: 'webhook',
      kind: 'string',
      value: 'url',
      help: 'URL to post to; a user name and password in it are sent as basic authentication',
    },
    {
      name: 'webhook-file',
      kind: 'string',
      value: 'path',
      help: 'Read the URL from a file, or from STDIN if the path is -',
    },
  ],
  async run(context, args) {
    const body = {
      URL: await readUrl(context, args),
      Name: args.text('name'),
      Type: args.text('type'),
      For: args.number('for', 'duration'),
    }
    const added = await context.client.request('POST /skein/alerts', { body })
    context.console.write(`${added.ID}\n`)
    context.console.writeError(
      `Added webhook ${added.Name} of type ${added.Type}. To try it: skein alert test ${added.Name}\n`,
    )
    if (body.Type === undefined && FLOW_URL.test(body.URL))
      context.console.writeError(
        'If this is a Teams workflow, remove it and add it with --type teams.\n',
      )
    return 0
  },
}

export const list: Command = {
  usage: '[OPTIONS]',
  short: 'List webhooks and their delivery state',
  minimum: 0,
  maximum: 0,
  flags: [FORMAT_FLAG, QUIET_FLAG],
  async run(context, args) {
    const rows = (await fetchWebhooks(context)).map((webhook) => ({
      ...webhook,
      For: formatGoDuration(webhook.For),
      CreatedAt: agoText(webhook.CreatedAt, context.now()),
      Firing: String(webhook.Firing),
      Queued: String(webhook.Queued),
      Dropped: String(webhook.Dropped),
    }))
    const fields = ['ID', 'Name', 'Type', 'URL', 'For', 'Firing', 'Queued']
    await printRows(context, rows, {
      args,
      identifier: 'ID',
      columns: [
        ...fields.map((field) => [field.toUpperCase(), field] as const),
        ['LAST ERROR', 'LastError'],
      ],
    })
    return 0
  },
}

export const test: Command = {
  usage: '[WEBHOOK...]',
  short: 'Send a test message to the given webhooks, or to all of them',
  examples: [
    { help: 'Check that the webhook "ops" receives messages', line: 'skein alert test ops' },
  ],
  minimum: 0,
  flags: [],
  async run(context, { positionals }) {
    const references =
      positionals.length > 0 ? positionals : (await fetchWebhooks(context)).map(({ Name }) => Name)
    if (references.length === 0) {
      throw new CommandError('there are no webhooks; add one with: skein alert add --webhook URL')
    }
    return await runForEach(context, references, async (reference) => {
      const result = await context.client.request('POST /skein/alerts/{id}/test', {
        parameters: { id: reference },
      })
      return `${reference}: delivered by ${result.Node}`
    })
  },
}

export const remove: Command = {
  usage: 'WEBHOOK [WEBHOOK...]',
  short: 'Remove one or more webhooks, and discard their queued messages',
  minimum: 1,
  flags: [],
  run: (context, args) =>
    runForEach(context, args.positionals, async (reference) => {
      await context.client.request('DELETE /skein/alerts/{id}', { parameters: { id: reference } })
      return reference
    }),
}

async function readUrl(context: CommandContext, args: Arguments): Promise<string> {
  const url = args.text('webhook')
  const path = args.text('webhook-file')
  if (url !== undefined && path === undefined) return url.trim()
  if (url !== undefined || path === undefined) {
    throw new CommandError('specify either --webhook or --webhook-file', { showUsage: true })
  }
  if (path === '-' && process.stdin.isTTY) {
    return await readKey(context, 'Please enter the webhook URL: ')
  }
  return decodeSource(
    await readInput('content', path, CREDENTIAL_BYTES_MAX),
    inputName(path),
  ).trim()
}

async function fetchWebhooks({ client }: CommandContext): Promise<readonly WebhookJson[]> {
  const webhooks = await client.request('GET /skein/alerts')
  return webhooks.toSorted((a, b) => byName(a.Name, b.Name))
}
