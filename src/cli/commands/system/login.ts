/**
 * `skein login | logout`. The daemon checks the credentials with the registry, and the CLI stores
 * them on its own machine.
 */
import { CREDENTIAL_BYTES_MAX, readAtMost } from '../../../base/bounded-read.ts'
import { decodeSource } from '../../../compose/source-text.ts'
import { ApiError } from '../../../client/connection.ts'
import { CredentialStore, HUB_KEY, type Credentials } from '../../client/credential-store.ts'
import { promptLine, readKey } from '../../client/prompt.ts'
import type { Arguments } from '../../parser/arguments.ts'
import { CommandError, type Command, type CommandContext } from '../../parser/command.ts'

export const login: Command = {
  usage: '[OPTIONS] [SERVER]',
  short: 'Log in to a registry (default: Docker Hub)',
  examples: [
    {
      help: 'Log in with a token from a file',
      line: 'skein login --username ann --password-stdin ghcr.io < token.txt',
    },
  ],
  minimum: 0,
  maximum: 1,
  flags: [
    { name: 'password', short: 'p', kind: 'string', help: 'Password or access token' },
    { name: 'password-stdin', kind: 'boolean', help: 'Read the password from STDIN' },
    { name: 'username', short: 'u', kind: 'string', help: 'Username' },
  ],
  async run(context, args) {
    const store = openStore(context, args)
    store.check()
    const hasFlags = args.has('username') || args.has('password') || args.flag('password-stdin')
    if (hasFlags || !(await tryStoredCredentials(context, store))) {
      const credentials = await readCredentials(context, args)
      const identityToken = await authenticate(context, store, credentials)
      if ((await store.save({ ...credentials, identityToken })) === 'file') {
        context.console.writeError(
          `WARNING: your credentials are stored unencrypted in ${store.path}. ` +
            'To avoid that, name a credential helper in its "credsStore" field.\n',
        )
      }
    }
    context.console.write('Login Succeeded\n')
    return 0
  },
}

export const logout: Command = {
  usage: '[SERVER]',
  short: 'Log out from a registry (default: Docker Hub)',
  minimum: 0,
  maximum: 1,
  flags: [],
  needsNoDaemon: true,
  async run(context, args) {
    const store = openStore(context, args)
    const result = (await store.erase()) ? 'Removing login credentials for' : 'Not logged in to'
    context.console.write(`${result} ${store.key}\n`)
    return 0
  },
}

/** A mistyped address must not fall back to Docker Hub, which would then receive the password. */
function openStore({ environment }: CommandContext, args: Arguments): CredentialStore {
  const [address] = args.positionals
  if (address !== undefined && !/^(?:https?:\/\/)?(?!https?:)[\w.:[\]-]+(?:\/|$)/i.test(address)) {
    throw new CommandError(
      `invalid registry "${address}": use HOST[:PORT], or omit it for Docker Hub`,
    )
  }
  return new CredentialStore(address ?? '', environment)
}

/** Resolves to the identity token, which is empty if the registry issued none. */
async function authenticate(
  { client }: CommandContext,
  { key }: CredentialStore,
  credentials: Credentials,
): Promise<string> {
  const body = { ...credentials, serveraddress: key }
  const response = await client.call('POST', '/auth', { body })
  return (response as { readonly IdentityToken?: string }).IdentityToken ?? ''
}

/** Resolves to true if the registry accepts the credentials of an earlier login. */
async function tryStoredCredentials(
  context: CommandContext,
  store: CredentialStore,
): Promise<boolean> {
  const credentials = store.find()
  if (credentials === undefined) return false
  const registry = store.key === HUB_KEY ? 'Docker Hub' : store.key
  context.console.writeError(`Authenticating with existing credentials for ${registry}...\n`)
  try {
    await authenticate(context, store, credentials)
    return true
  } catch (error) {
    if (!(error instanceof ApiError)) throw error
    context.console.writeError(`Login did not succeed: ${error.message}\n`)
    return false
  }
}

async function readCredentials(
  context: CommandContext,
  args: Arguments,
): Promise<{ readonly username: string; readonly password: string }> {
  const given = await readPasswordFlags(context, args)
  if ((given === undefined || !args.has('username')) && !process.stdin.isTTY) {
    throw new CommandError(
      'cannot prompt for credentials without a terminal: use --username and --password-stdin',
    )
  }
  const username = args.text('username')?.trim() ?? (await promptLine(context, 'Username: '))
  if (username === '') throw new CommandError('a username is required')
  const password = given ?? (await readKey(context, 'Password: '))
  if (password === '') throw new CommandError('a password is required')
  return { username, password }
}

async function readPasswordFlags(
  { console }: CommandContext,
  args: Arguments,
): Promise<string | undefined> {
  if (!args.flag('password-stdin')) {
    if (args.has('password')) {
      console.writeError('WARNING: other users can see --password; use --password-stdin\n')
    }
    return args.text('password')
  }
  if (args.has('password')) {
    throw new CommandError('--password and --password-stdin cannot be used together')
  }
  if (!args.has('username')) throw new CommandError('--password-stdin requires --username')
  const bytes = await readAtMost(process.stdin, CREDENTIAL_BYTES_MAX, 'standard input')
  return decodeSource(bytes, 'standard input').replace(/\n$/, '')
}
