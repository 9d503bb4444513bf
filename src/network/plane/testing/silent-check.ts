import type { Native } from '../../../host/addon.ts'
import { ChangeWatch } from '../../netlink/change-watch.ts'
import { NetlinkSocket } from '../../netlink/socket.ts'

/** The kernel may still be announcing earlier changes, so a check gets several attempts. */
const ATTEMPTS = 50

/**
 * Whether `check` can run without changing the namespace. A full check that caused an event would
 * trigger the next one.
 */
export async function isSilentCheck(
  native: Native,
  netns: string,
  check: () => Promise<unknown>,
): Promise<boolean> {
  await using socket = await NetlinkSocket.open(native, { protocol: 'netfilter', netns })
  const watch = new ChangeWatch(socket, { native, netns })
  try {
    await watch.mayHaveChanged()
    for (let attempt = 0; attempt < ATTEMPTS; attempt += 1) {
      await check()
      if (!(await watch.mayHaveChanged())) return true
    }
    return false
  } finally {
    watch.close()
  }
}
