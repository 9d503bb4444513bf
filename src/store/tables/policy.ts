/**
 * The policy table, which holds at most one object: the swarm's admission and network rules. The
 * API parses and normalises the operator's file, so nodes can use the rules as they are.
 */
import { identifierFrom } from '../../base/identifiers.ts'
import { requiredFormat } from '../features.ts'
import type { StoredObject, TableDefinition } from '../table-definition.ts'
import { fields, identifier, listOf, record } from '../transactions/shape.ts'

/** A rule that only warns reports its violations, but allows them. */
export type RuleMode = 'warn' | 'enforce'

/** Matches the workloads that are listed in any of its fields. */
export interface Selector {
  readonly stacks?: readonly string[]
  /** Full service names, such as `shop_db`. */
  readonly services?: readonly string[]
  /** Matches standalone containers and builds. Their names and labels are not trusted. */
  readonly containers?: boolean
}

export interface PolicyRule {
  readonly mode: RuleMode
  /** The workloads that the rule does not apply to. */
  readonly except?: Selector
}

interface AllowListRule extends PolicyRule {
  readonly allow: readonly string[]
}

export interface CosignKey {
  readonly name: string
  /** The public key, in PEM format. */
  readonly key: string
}

export interface AdmissionRules {
  /** An image needs a signature in the swarm's trust repository, or from one of these keys. */
  readonly signatures?: PolicyRule & { readonly cosignKeys: readonly CosignKey[] }
  /** Allows registries or repository prefixes, such as `docker.io/library`. */
  readonly registries?: AllowListRule
  readonly privileged?: PolicyRule
  readonly devices?: PolicyRule
  readonly hostNetwork?: PolicyRule
  /** Allows these added capabilities, such as `CAP_NET_ADMIN`. */
  readonly capabilities?: AllowListRule
  readonly rootUser?: PolicyRule
  /** Allows bind mounts of these absolute paths, and of anything below them. */
  readonly bindMounts?: AllowListRule
  readonly limits?: PolicyRule & { readonly require: readonly ('memory' | 'cpus' | 'pids')[] }
}

/** Addresses outside the swarm. */
export interface Destination {
  /** An IPv4 or IPv6 subnet in its canonical form. */
  readonly cidr: string
  /** If omitted, all protocols and ports are allowed. */
  readonly ports?: { readonly protocol: 'tcp' | 'udp'; readonly from: number; readonly to: number }
}

/** Restricts the connections of some services. Rules for the same service add to each other. */
export interface NetworkRule extends PolicyRule {
  readonly name: string
  readonly target: Selector
  /** Only these workloads may connect to the target. If omitted, the rule does not limit them. */
  readonly from?: Selector
  /** The only outside addresses that the target may reach. If omitted, the rule sets no limit. */
  readonly to?: readonly Destination[]
}

export interface PolicySpec {
  readonly admission: AdmissionRules
  readonly network: readonly NetworkRule[]
}

export interface Policy extends StoredObject {
  readonly spec: PolicySpec
}

export const POLICY_ID = identifierFrom('policy', '')

export const policies: TableDefinition<Policy, never> = {
  since: requiredFormat('policy'),
  indexes: {},
  shape: fields({ id: identifier, spec: fields({ admission: record, network: listOf(record) }) }),
}
