/**
 * The only module that runs `nft`. Each script is one transaction. It is used for rules, which
 * rarely change; set elements are updated over netlink (`network/nft/`).
 */
import { SwarmError, isSwarmError } from '../base/errors.ts'
import { loadNative } from './addon.ts'
import { runCommand, type CommandResult } from './run-command.ts'

/**
 * `nft` is killed after this long. The timeout is generous because a slow host still has nftables,
 * and the result of the start-up probe holds for as long as the daemon runs.
 */
const NFT_TIMEOUT_MS = 120_000
export const NFT_PROGRAM = 'nft'
/** The exit code of `nsenter` when the program to run does not exist. */
const NOT_FOUND = 127

/**
 * Runs a script in the network namespace at `netns`, or in the current one.
 * @throws UNAVAILABLE if `nft` is not installed; RUNTIME_FAILED with its first error
 */
export async function runNft(script: string, netns?: string): Promise<void> {
  // Without the addon, a program's input is a socket, which nft 1.0.9 refuses to read. The few
  // scripts of such a node are short enough to be an argument.
  if (loadNative().type === 'absent') await run([script], '', netns)
  else await run(['-f', '-'], script, netns)
}

/** Runs an `nft` command and returns its output. @throws the same errors as `runNft` */
export function readNft(args: readonly string[], netns?: string): Promise<string> {
  return run(args, '', netns)
}

async function run(args: readonly string[], input: string, netns?: string): Promise<string> {
  const enter = netns === undefined ? [] : ['nsenter', `--net=${netns}`]
  const result = await start([...enter, NFT_PROGRAM, ...args], input)
  const { code, stdout, stderr } = result
  if (code === 0) return stdout
  if (code === NOT_FOUND) throw notInstalledError()
  const status = code === undefined ? 'was killed' : `exit code ${code}`
  // After one failure, nft repeats its error for every later statement, with the statement's text.
  const [firstError] = stderr
    .replace(/^\/dev\/stdin:[\d:-]+ /, '')
    .trim()
    .split('\n')
  throw new SwarmError('RUNTIME_FAILED', `nft: ${firstError || status}`)
}

async function start(argv: readonly string[], input: string): Promise<CommandResult> {
  try {
    return await runCommand(argv, { input, timeoutMs: NFT_TIMEOUT_MS })
  } catch (error) {
    throw isSwarmError(error, 'UNAVAILABLE') ? notInstalledError(error) : error
  }
}

function notInstalledError(cause?: unknown): SwarmError {
  return new SwarmError('UNAVAILABLE', 'nft could not be started; install the nftables package', {
    cause,
  })
}
