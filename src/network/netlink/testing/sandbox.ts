/**
 * Helpers for tests that run against this machine's kernel, in network namespaces that are created
 * for one test and removed afterwards. Requires root and the built addon.
 */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { ExecutionContext } from 'ava'
import { firstMissing, testUnless, type MissingPrerequisite } from '../../../base/testing/needs.ts'
import { SYSTEM_PATH } from '../../../base/testing/system-path.ts'
import { decodeLink, type Link } from '../rtnetlink/link-reply.ts'
import { getLink } from '../rtnetlink/link.ts'
import { loadNative, type Native } from '../../../host/addon.ts'
import { NetlinkSocket, type Protocol } from '../socket.ts'

const load = loadNative()
/** Set if the addon is unavailable. */
export const missingAddon: MissingPrerequisite | undefined =
  load.type === 'absent' ? { need: 'addon', reason: load.reason } : undefined
/** Set if kernel tests cannot run on this machine. */
export const missingKernelSupport = missingAddon ?? firstMissing('namespaces', 'nftables')

/** Returns the addon, or throws if it is unavailable. */
export function loadedNative(): Native {
  if (load.type === 'absent') throw new Error(load.reason)
  return load.native
}

/** The namespaces of one test. */
export interface Sandbox {
  readonly native: Native
  /** Path of an empty namespace. */
  readonly netns: string
  /** Creates another namespace. */
  readonly addNetns: () => Promise<string>
  /** Runs a command in the namespace and returns its output. */
  readonly run: (command: string, netns?: string) => string
}

/** Declares a test that runs in its own namespaces, or skips it with a reason if it cannot run. */
export function kernelTest(
  title: string,
  body: (t: ExecutionContext, sandbox: Sandbox) => Promise<void>,
): void {
  testUnless(missingKernelSupport)(title, async (t) => {
    const native = loadedNative()
    const folder = mkdtempSync(join(tmpdir(), 'skein-netlink-'))
    const created: string[] = []
    const addNetns = async (): Promise<string> => {
      const path = join(folder, `ns${created.length}`)
      await native.createNetns(path)
      created.push(path)
      return path
    }
    try {
      const netns = await addNetns()
      const run = (command: string, target = netns): string =>
        execFileSync('nsenter', [`--net=${target}`, 'sh', '-c', command], {
          encoding: 'utf8',
          env: { PATH: SYSTEM_PATH },
        })
      await body(t, { native, netns, addNetns, run })
    } finally {
      for (const path of created) await native.removeNetns(path)
      rmSync(folder, { recursive: true })
    }
  })
}

/** Opens a socket in the sandbox's namespace. */
export function openSocketIn(
  { native, netns }: Sandbox,
  protocol: Protocol = 'route',
): Promise<NetlinkSocket> {
  return NetlinkSocket.open(native, { protocol, netns })
}

/** Returns the named device. */
export async function requireLink(socket: NetlinkSocket, name: string): Promise<Link> {
  const [message] = await socket.request(getLink(name))
  if (message === undefined) throw new Error(`no reply for device ${name}`)
  return decodeLink(message)
}
