/** Saves and restores the channels that a swarm follows. */
import { channelId, type Channel } from '../../store/tables/channels.ts'
import { sealedContent, unsealed } from '../../store/tables/secrets.ts'
import type { Action } from '../../store/transactions/transaction.ts'

export interface SavedChannel extends Pick<Channel, 'spec' | 'revision'> {
  readonly deployedRevision: number
  readonly failed: readonly string[]
  readonly content: Uint8Array
}

/** An update in progress is not saved, so the restored swarm deploys its stack again. */
export function saveChannel(channel: Channel): SavedChannel {
  const { spec, revision, status } = channel
  const deployedRevision = status.update === undefined ? status.revision : 0
  return {
    spec,
    revision,
    deployedRevision,
    failed: status.failed,
    content: sealedContent(channel),
  }
}

export function restoreChannel(saved: SavedChannel): Action {
  const { spec, revision, deployedRevision, failed, content } = saved
  const object = {
    id: channelId(spec.Name),
    spec,
    revision,
    request: { serial: 0, isDownloadOnly: false },
    status: { answered: 0, revision: deployedRevision, failed },
    ...unsealed(content),
  }
  return { type: 'create', table: 'channels', object }
}
