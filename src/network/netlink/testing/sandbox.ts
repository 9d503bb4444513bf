/**
 * Tests against this machine's kernel, in network namespaces that are made for one test and removed
 * after it. Needs root and the built addon.
 */
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { ExecutionContext } from 'ava'
import { firstMissing, testUnless } from '../../../base/testing/needs.ts'
import { SYSTEM_PATH } from '../../../base/testing/system-path.ts'
import type { MissingPrerequisite } from '../../../base/testing/needs.ts'
import { decodeLink } from '../rtnetlink/link-reply.ts'
import type { Link } from '../rtnetlink/link-reply.ts'
import { getLink } from '../rtnetlink/link.ts'
import { loadNative } from '../../../host/addon.ts'
import type { Native } from '../../../host/addon.ts'
import { NetlinkSocket } from '../socket.ts'
import type { Protocol } from '../socket.ts'

const load = loadNative()
/** Why there is no addon here. */
export const addonLack: MissingPrerequisite | undefined =
  load.type === 'absent' ? { need: 'addon', reason: load.reason } : undefined
/** Why tests against this machine's kernel cannot run here. */
export const kernelLack = addonLack ?? firstMissing('namespaces', 'nftables')

/** The addon; only in tests that need it. */
export function loadedNative(): Native {
  if (load.type === 'absent') throw new Error(load.reason)
  return load.native
}

/** Namespaces of one test's own. */
export interface Sandbox {
  readonly native: Native
  /** Path of an empty namespace. */
  readonly netns: string
  /** Makes one more. */
  readonly anotherNetns: () => Promise<string>
  /** Output of a command inside the namespace. */
  readonly run: (command: string, netns?: string) => string
}

/** Declares a test in namespaces of its own; where that cannot be, skips it and says why. */
export function kernelTest(
  title: string,
  body: (t: ExecutionContext, sandbox: Sandbox) => Promise<void>,
): void {
  testUnless(kernelLack)(title, async (t) => {
    const native = loadedNative()
    const folder = mkdtempSync(join(tmpdir(), 'skein-netlink-'))
    const made: string[] = []
    const anotherNetns = async (): Promise<string> => {
      const path = join(folder, `ns${made.length}`)
      await native.createNetns(path)
      made.push(path)
      return path
    }
    try {
      const netns = await anotherNetns()
      const run = (command: string, where = netns): string =>
        execFileSync('nsenter', [`--net=${where}`, 'sh', '-c', command], {
          encoding: 'utf8',
          env: { PATH: SYSTEM_PATH },
        })
      await body(t, { native, netns, anotherNetns, run })
    } finally {
      for (const path of made) await native.removeNetns(path)
      rmSync(folder, { recursive: true })
    }
  })
}

/** A socket in the sandbox's namespace. */
export function openIn(
  { native, netns }: Sandbox,
  protocol: Protocol = 'route',
): Promise<NetlinkSocket> {
  return NetlinkSocket.open(native, { protocol, netns })
}

/** The device of this name. */
export async function linkOf(socket: NetlinkSocket, name: string): Promise<Link> {
  const [message] = await socket.request(getLink(name))
  if (message === undefined) throw new Error(`no answer about ${name}`)
  return decodeLink(message)
}
