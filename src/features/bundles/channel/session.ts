/** What the parts of one channel's loop share: its row, its API client and its activity. */
import type { Duplex } from 'node:stream'
import { isDeepStrictEqual } from 'node:util'
import { delay, wallTimeText } from '../../../base/clock.ts'
import type { BaseComponents } from '../../../base/components.ts'
import { SwarmError } from '../../../base/errors.ts'
import { withoutUndefined } from '../../../base/without-undefined.ts'
import { ApiClient } from '../../../client/connection.ts'
import { SwarmApi } from '../../../client/swarm-api.ts'
import type { SwarmMember } from '../../../cluster/member.ts'
import { queueNotice } from '../../../control/commands/webhook-commands.ts'
import type { Caller } from '../../../http/callers.ts'
import type { DeployContext } from '../../../stack/deploy-context.ts'
import { waitText } from '../../../stack/wait-text.ts'
import type { DeploymentWait } from '../../../store/tables/deployments.ts'
import { bundleId, type AppliedBundle } from '../../../store/tables/bundles.ts'
import { channelId } from '../../../store/tables/channels.ts'
import type { Channel, ChannelResult, ChannelStatus } from '../../../store/tables/channels.ts'
import { proposeContended } from '../../../store/transactions/contended-proposal.ts'
import type { Action, Proposer } from '../../../store/transactions/transaction.ts'
import type { StoreView } from '../../../store/view.ts'
import type { Activity } from '../methods.ts'
import { adviceFor } from './problems.ts'
import { publicText, settingsOf } from './settings.ts'
import type { DiskSpace } from '../../../host/reclaimer.ts'

const WARNINGS_MAX = 20

/** An update may wait for days. */
const POLL_INTERVAL_MS = 500

export interface SessionComponents extends BaseComponents {
  readonly member: SwarmMember
  readonly diskSpace: DiskSpace
  /** Aborts when this node stops leading, or the channel is removed. */
  readonly signal: AbortSignal
  readonly connect: (caller: Caller) => Duplex
  /** Where this channel's downloads are kept. */
  readonly directory: string
}

type StatusChange = (channel: Channel) => Partial<ChannelStatus>

export class Session {
  readonly components: SessionComponents
  readonly name: string
  readonly id: string
  /** The decrypted store. */
  readonly store: StoreView
  readonly context: DeployContext
  readonly api: SwarmApi
  check: Activity['check']
  progress: Activity['progress']
  readonly warnings = new Set<string>()

  constructor(components: SessionComponents, name: string) {
    const { member, clock, signal, connect } = components
    this.components = components
    this.name = name
    this.id = channelId(name)
    this.store = member.context.store
    const client = new ApiClient('this daemon', 'bundle follow', (): Duplex => {
      signal.throwIfAborted()
      return connect({ user: `channel ${name}`, access: 'change' })
    })
    this.api = new SwarmApi(client)
    this.context = {
      client,
      print: (status) => void (this.progress = { status }),
      warn: (text) => {
        if (this.warnings.size < WARNINGS_MAX) this.warnings.add(this.publicText(text))
      },
      now: () => clock.wallMs(),
      interruption: () => signal,
      pause: (delayMs) => delay(clock, Math.max(delayMs, POLL_INTERVAL_MS), signal),
    }
  }

  /** @throws ABORTED once the channel has been removed */
  get channel(): Channel {
    const channel = this.store.get('channels', this.id)
    if (channel !== undefined) return channel
    throw new SwarmError('ABORTED', `channel ${this.name} is no longer followed`)
  }

  get applied(): AppliedBundle | undefined {
    return this.store.get('bundles', bundleId(this.name))
  }

  showWait(wait: DeploymentWait | undefined): void {
    const verb = this.channel.status.update?.phase === 'reverting' ? 'Rolling back' : 'Deploying'
    const operator = {
      promotion: `Waiting for: skein service promote ${wait?.Service}`,
      canaries: `Waiting for the canaries of ${wait?.Service}; see: skein status`,
    }
    this.progress =
      wait?.For === 'promotion' || wait?.For === 'canaries'
        ? { status: operator[wait.For], awaitsPromotion: true }
        : { status: `${verb}: ${waitText(wait)}` }
  }

  publicText(text: string): string {
    return publicText(text, settingsOf(this.channel).site)
  }

  /** Proposes the actions that `derive` computes, if there are any. */
  async write(derive: () => readonly Action[]): Promise<void> {
    const { member, signal } = this.components
    const propose: Proposer['propose'] = async (actions) => {
      signal.throwIfAborted()
      return actions.length === 0 ? this.store : await member.proposer.propose(actions, { signal })
    }
    await proposeContended({ propose }, derive)
  }

  /** Writes nothing if the status stays the same. `others` join the same transaction. */
  async setStatus(change: StatusChange, others = (): readonly Action[] => []): Promise<void> {
    await this.write(() => {
      const { meta, ...channel } = this.channel
      const status = { ...channel.status, ...change(this.channel) }
      if (isDeepStrictEqual(withoutUndefined(status), withoutUndefined(channel.status))) return []
      const object = { ...channel, status }
      return [{ type: 'update', table: 'channels', object, version: meta.version }, ...others()]
    })
  }

  /** Records a result and queues it for the webhooks, unless it only repeats the last setback. */
  async report(
    outline: Omit<ChannelResult, 'atMs'>,
    change: StatusChange = () => ({}),
    others = (): readonly Action[] => [],
  ): Promise<void> {
    const { clock, log } = this.components
    const result = { ...outline, atMs: Math.floor(clock.wallMs()) }
    const { outcome, version, message, atMs } = result
    const stuckAt = outcome === 'applied' ? undefined : (this.applied?.digest ?? '')
    const { status } = this.channel
    const isStuck = stuckAt !== undefined && stuckAt === status.stuckAt
    const isRepeat =
      isStuck && status.result !== undefined && keyOf(status.result) === keyOf(result)
    const notice = {
      kind: `bundle-${outcome}`,
      subjectId: this.id,
      subject: this.name,
      state: `version ${version}`,
      reason: message,
      advice: adviceFor(outcome, this.name),
    }
    await this.setStatus(
      (channel) => ({ ...change(channel), ...(!isRepeat && { result, stuckAt }) }),
      () => [...others(), ...(isRepeat ? [] : queueNotice(this.store, notice, wallTimeText(atMs)))],
    )
    this.conclude(message, { isOk: outcome === 'applied' })
    if (!isRepeat) log.info({ channel: this.name, version, outcome }, 'a channel has a new result')
  }

  /** Notes how a check has ended. This is not stored. */
  conclude(message: string, { isOk }: { readonly isOk: boolean }): void {
    this.check = { atMs: this.components.clock.wallMs(), isOk, message }
  }
}

/** The numbers in a message, such as a time or the free space, may differ in each check. */
function keyOf({ digest, revision, message }: ChannelResult): string {
  return `${digest} ${revision} ${message.replaceAll(/[\d.]+(?:[kMGT]?B)?/g, '')}`
}
