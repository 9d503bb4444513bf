/** The markup and size limits of the receivers of human-readable messages. */
import type { WebhookType } from '../../store/tables/webhooks.ts'

export interface ChatText {
  readonly title: string
  readonly text: string
}

/** Discord's message flag that turns link previews off. */
const SUPPRESS_EMBEDS = 4

/** Whether a message is within the receiver's limit, once it has been escaped. */
export const FITS: { readonly [T in WebhookType]?: (chat: ChatText) => boolean } = {
  // Slack splits a longer message.
  slack: (chat) => slackPayload(chat).text.length <= 4_000,
  discord: (chat) => discordPayload(chat).content.length <= 2_000,
  // Half of the limit of 28 KB, which leaves room for another encoding and the workflow's footer.
  teams: (chat) => Buffer.byteLength(JSON.stringify(teamsPayload(chat))) <= 14_000,
  // ntfy turns a longer message into an attachment.
  ntfy: ({ text }) => Buffer.byteLength(text) < 4_096,
}

export function slackPayload({ title, text }: ChatText): {
  readonly text: string
  readonly [field: string]: unknown
} {
  const escaped = `${title}\n${text}`
    .replaceAll('&', '&amp;')
    .replaceAll('<', '&lt;')
    .replaceAll('>', '&gt;')
    // Some compatible servers notify everyone on these words. A zero-width space prevents that.
    .replaceAll(/@(?=all|channel|everyone|here)/gi, '@\u200B')
  return { text: escaped, mrkdwn: false, unfurl_links: false }
}

/** Discord renders Markdown except in a code block. Zero-width spaces keep the block open. */
export function discordPayload({ title, text }: ChatText): {
  readonly content: string
  readonly [field: string]: unknown
} {
  const content = ['```', `${title}\n${text}`.replaceAll('`', '`\u200B'), '```'].join('\n')
  return { content, allowed_mentions: { parse: [] }, flags: SUPPRESS_EMBEDS }
}

/** Builds the Adaptive Card that a Teams workflow posts. */
export function teamsPayload({ title, text }: ChatText): object {
  const body = [
    cardLine(title, { weight: 'Bolder' }),
    ...text.split('\n').map((line) => cardLine(line)),
  ]
  const content = {
    $schema: 'http://adaptivecards.io/schemas/adaptive-card.json',
    type: 'AdaptiveCard',
    version: '1.2',
    msteams: { width: 'Full' },
    body,
  }
  const contentType = 'application/vnd.microsoft.card.adaptive'
  return { type: 'message', attachments: [{ contentType, contentUrl: null, content }] }
}

/** Unlike a `TextBlock`, a `TextRun` has no Markdown. That leaves `{{DATE()}}` and `<at>`. */
function cardLine(line: string, style: object = {}): object {
  const text = line.replaceAll(/\{(?=\{)|<(?=\/?at\b)/gi, '$&\u200B')
  return { type: 'RichTextBlock', spacing: 'None', inlines: [{ type: 'TextRun', text, ...style }] }
}
