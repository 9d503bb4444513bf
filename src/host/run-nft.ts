/**
 * Runs `nft`; nothing else does. A script is one transaction. It is for rules, which rarely change:
 * elements of sets go by netlink (`network/nft/`).
 */
import { SwarmError, isSwarmError } from '../base/errors.ts'
import { runCommand } from './run-command.ts'
import type { CommandResult } from './run-command.ts'

/**
 * Longest run, milliseconds; then SIGKILL. A host that is this slow has nftables all the same: what
 * is found at the start holds for the life of the daemon.
 */
const NFT_TIMEOUT_MS = 120_000
/** Exit code of `nsenter` when the tool that it is to start is not there. */
const NOT_FOUND = 127

/**
 * Runs a script, in the network namespace at the path `netns` or in this process's.
 * @throws UNAVAILABLE when there is no `nft`, RUNTIME_FAILED with its words
 */
export async function runNft(script: string, netns?: string): Promise<void> {
  await run(['-f', '-'], script, netns)
}

/** What a command of `nft` prints. @throws as `runNft` */
export function readNft(words: readonly string[], netns?: string): Promise<string> {
  return run(words, '', netns)
}

async function run(words: readonly string[], input: string, netns?: string): Promise<string> {
  const enter = netns === undefined ? [] : ['nsenter', `--net=${netns}`]
  const result = await start([...enter, 'nft', ...words], input)
  const { code, stdout, stderr } = result
  if (code === 0) return stdout
  if (code === NOT_FOUND) throw notInstalled()
  const how = code === undefined ? 'was killed' : `exit code ${code}`
  throw new SwarmError('RUNTIME_FAILED', `nft: ${stderr.trim() || how}`)
}

async function start(argv: readonly string[], input: string): Promise<CommandResult> {
  try {
    return await runCommand(argv, { input, timeoutMs: NFT_TIMEOUT_MS })
  } catch (error) {
    throw isSwarmError(error, 'UNAVAILABLE') ? notInstalled(error) : error
  }
}

function notInstalled(cause?: unknown): SwarmError {
  return new SwarmError('UNAVAILABLE', 'nft: cannot run it; install the package nftables', {
    cause,
  })
}
