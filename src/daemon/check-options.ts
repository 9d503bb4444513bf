/**
 * Checks the daemon's addresses and paths before anything starts. Each error names its flag. The
 * optional ports and their files are not checked here, because a node must start without them.
 */
import { mkdir, stat } from 'node:fs/promises'
import { dirname, join, resolve } from 'node:path'
import { errorText, ignoreErrno, invalidArgument } from '../base/errors.ts'
import { assertSocketPathFits } from '../http/socket.ts'
import { isWildcard, parseHostPort } from '../mesh/addresses.ts'
import { checkRuntimeOptions } from '../runtime/classes/runtime-definition.ts'
import { SOCKET_NAME, type DaemonOptions } from '../setup/daemon-options.ts'
import { DATA_DIRECTORY_MODE } from '../setup/data-directory/data-lock.ts'
import { hasMembership } from './member-code.ts'

/** Changes nothing on the host, and returns warnings. @throws INVALID_ARGUMENT */
export async function checkOptions(options: DaemonOptions): Promise<readonly string[]> {
  const { dataDirectory, socketPath, listenAddress } = options
  await check('--listen-addr', () => parseHostPort(listenAddress))
  await check('--data-dir', () => {
    if (dataDirectory === '') throw invalidArgument('the path is empty')
    return missingDirectories(dataDirectory)
  })
  await check(socketSubject(options), async () => {
    if (socketPath === '') throw invalidArgument('the path is empty')
    assertSocketPathFits(socketPath)
    await missingDirectories(dirname(socketPath))
  })
  if (options.joinTokenFile?.includes('SWMTKN-') === true) {
    throw invalidArgument('--join-token-file: expected the path of a file, not the token itself')
  }
  await checkRuntimeOptions(options.runtimes)
  try {
    await checkPeerAddresses(options)
    return []
  } catch (error) {
    // A member can run with such a value, and an upgrade must not keep it from starting.
    if (!hasMembership(dataDirectory)) throw error
    return [errorText(error)]
  }
}

async function checkPeerAddresses({ advertiseAddress, seeds = [] }: DaemonOptions): Promise<void> {
  await check('--advertise-addr', () => {
    if (advertiseAddress === '' || !isWildcard(parseHostPort(advertiseAddress).host)) return
    throw invalidArgument(`other nodes cannot reach the wildcard address ${advertiseAddress}`)
  })
  await check('--seed', () => seeds.map((seed) => parseHostPort(seed)))
}

/** Creates the data directory and the socket's directory. @throws INVALID_ARGUMENT */
export async function createDirectories(options: DaemonOptions): Promise<void> {
  await check('--data-dir', () => createDirectory(options.dataDirectory, DATA_DIRECTORY_MODE))
  await check(socketSubject(options), () => createDirectory(dirname(options.socketPath)))
}

function socketSubject({ dataDirectory, socketPath }: DaemonOptions): string {
  const isDerived = socketPath === join(dataDirectory, SOCKET_NAME)
  return isDerived ? '--data-dir (which holds the socket unless --socket is set)' : '--socket'
}

async function check(subject: string, action: () => unknown): Promise<void> {
  try {
    await action()
  } catch (error) {
    throw invalidArgument(`${subject}: ${errorText(error)}`)
  }
}

/** Node's recursive `mkdir` never returns for a path in `/proc`. */
async function createDirectory(path: string, mode?: number): Promise<void> {
  for (const directory of await missingDirectories(path)) {
    await mkdir(directory, { mode })
      .catch(ignoreErrno('EEXIST'))
      .catch((error: unknown) => {
        throw invalidArgument(`cannot create ${path} (${errorText(error)})`)
      })
  }
}

/** Returns the directories that `path` still needs, outermost first. */
async function missingDirectories(path: string): Promise<readonly string[]> {
  const status = await stat(path).catch(ignoreErrno('ENOENT', 'ENOTDIR'))
  if (status === undefined) return [...(await missingDirectories(resolve(path, '..'))), path]
  if (status.isDirectory()) return []
  throw invalidArgument(`${path} is not a directory`)
}
