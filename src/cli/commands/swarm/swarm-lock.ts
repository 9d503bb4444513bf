/** `skein swarm update | unlock | unlock-key` */
import { text as readAll } from 'node:stream/consumers'
import { CommandError } from '../../parser/command.ts'
import type { Command, CommandContext } from '../../parser/command.ts'
import type { ClusterSpec } from '../../../store/specs/spec.ts'
import { SwarmApi } from '../../client/swarm-api.ts'
import { SETTING_FLAGS, changedSettings } from './swarm-settings.ts'

const CTRL_C = '\u0003'

/** `swarm update` */
export const update: Command = {
  usage: '[OPTIONS]',
  short: 'Update the swarm',
  minimum: 0,
  maximum: 0,
  flags: [
    {
      name: 'autolock',
      kind: 'boolean',
      help: 'Lock managers: after a restart they need the unlock key',
    },
    ...SETTING_FLAGS,
  ],
  async run(context, given) {
    const autolock = given.has('autolock') ? given.flag('autolock') : undefined
    const api = new SwarmApi(context.client)
    const { Spec: spec, Version: version } = await api.swarm()
    const changes: Partial<ClusterSpec> = {
      ...changedSettings(given, spec),
      ...(autolock === undefined ? {} : { EncryptionConfig: { AutoLockManagers: autolock } }),
    }
    if (Object.keys(changes).length === 0)
      throw new CommandError('nothing to update: give an option')
    await context.client.call('POST', '/swarm/update', {
      query: { version: String(version.Index) },
      body: { ...spec, ...changes },
    })
    context.console.write('Swarm updated.\n')
    if (autolock === true) context.console.write(lockedText(await unlockKeyOf(context)))
    return 0
  },
}

/** `swarm unlock` */
export const unlock: Command = {
  usage: '',
  short: 'Unlock this manager after a restart',
  minimum: 0,
  maximum: 0,
  flags: [],
  async run(context) {
    const UnlockKey = await enteredKey(context, 'Please enter unlock key: ')
    await context.client.call('POST', '/swarm/unlock', { body: { UnlockKey } })
    return 0
  },
}

/** `swarm unlock-key` */
export const unlockKey: Command = {
  usage: '[OPTIONS]',
  short: 'Show or replace the key that unlocks managers',
  minimum: 0,
  maximum: 0,
  flags: [
    { name: 'quiet', short: 'q', kind: 'boolean', help: 'Only display the key' },
    { name: 'rotate', kind: 'boolean', help: 'Replace the key' },
  ],
  async run(context, given) {
    const { client, console } = context
    if (given.flag('rotate')) {
      const { Spec: spec, Version: version } = await new SwarmApi(client).swarm()
      if (spec.EncryptionConfig?.AutoLockManagers !== true) throw notLocking()
      const query = { version: String(version.Index), rotateManagerUnlockKey: 'true' }
      await client.call('POST', '/swarm/update', { query, body: spec })
      if (!given.flag('quiet')) console.write('Successfully rotated manager unlock key.\n\n')
    }
    const key = await unlockKeyOf(context)
    if (key === '') throw notLocking()
    console.write(given.flag('quiet') ? `${key}\n` : lockedText(key))
    return 0
  },
}

/** What people are told when the swarm locks its managers. */
export function lockedText(key: string): string {
  return (
    'To unlock a swarm manager after it restarts, run the `skein swarm unlock` command and provide ' +
    `the following key:\n\n    ${key}\n\n` +
    'Keep it in a safe place: without it a manager that restarted cannot take part again.\n'
  )
}

/** Empty when managers do not lock themselves. */
export async function unlockKeyOf({ client }: CommandContext): Promise<string> {
  const answer = (await client.call('GET', '/swarm/unlockkey')) as { readonly UnlockKey: string }
  return answer.UnlockKey
}

function notLocking(): CommandError {
  return new CommandError('no unlock key is set: `skein swarm update --autolock` makes one')
}

/** What somebody types, or what is piped in. */
export async function enteredKey(context: CommandContext, prompt: string): Promise<string> {
  const { stdin } = process
  return (stdin.isTTY ? await ask(context, prompt) : await readAll(stdin)).trim()
}

/** A line from the terminal, which does not show it. */
async function ask({ console }: CommandContext, prompt: string): Promise<string> {
  const { stdin } = process
  console.writeError(prompt)
  stdin.setRawMode(true)
  try {
    let line = ''
    for await (const chunk of stdin as AsyncIterable<Buffer>) {
      for (const character of chunk.toString()) {
        if (character === '\r' || character === '\n') return line
        if (character === CTRL_C) throw new CommandError('interrupted', { exitCode: 130 })
        line = character === '\u007F' ? line.slice(0, -1) : line + character
      }
    }
    return line
  } finally {
    stdin.setRawMode(false)
    console.writeError('\n')
  }
}
