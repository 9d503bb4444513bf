/** Reads a daemon's merged timeline. */
import { api, until, type Daemon } from '../../scripts/daemon-process.ts'
import type { TimelineEntryJson, TimelineJson } from '../../src/features/timeline/api-types.ts'

export async function timelineOf(daemon: Daemon, query = ''): Promise<TimelineJson> {
  return (await api(daemon.socket, 'GET', `/skein/timeline?${query}`)) as TimelineJson
}

/** Waits until the query has `count` entries or more, and every node has answered. */
export function untilEntries(
  daemon: Daemon,
  query: string,
  count = 1,
): Promise<readonly TimelineEntryJson[]> {
  const read = async (): Promise<readonly TimelineEntryJson[] | false> => {
    const { Entries, Unanswered } = await timelineOf(daemon, query)
    return Entries.length >= count && Unanswered.length === 0 && Entries
  }
  return until(`${count} entries with ${query}`, read, 120_000)
}
