/** The routes under `/skein/policy`. */
import type { PolicyDocument } from './document/policy-document.ts'

declare module '../../http/skein-routes.ts' {
  interface SkeinRoutes {
    /** Return the swarm's policy. */
    'GET /skein/policy': { access: 'read'; response: PolicyJson }
    /** Replace the policy. The body is a [policy document](policy.md) as JSON. */
    'POST /skein/policy': { access: 'change'; request: PolicyDocument; response: PolicyChangeJson }
    /** Remove the policy. */
    'DELETE /skein/policy': { access: 'change'; response: PolicyChangeJson }
    /** List the workloads that violate the policy. */
    'GET /skein/policy/check': { access: 'read'; response: PolicyCheckJson }
    /** List the workloads that would violate the policy in the body, without applying it. */
    'POST /skein/policy/check': {
      access: 'change'
      request: PolicyDocument
      response: PolicyCheckJson
    }
  }
}

export interface PolicyJson {
  /** The document, in the form in which it can be applied. Null if the swarm has no policy. */
  readonly Policy: PolicyDocument | null
}

export interface PolicyViolationJson {
  /** `service`, or `container` for a standalone container on the node that answers. */
  readonly Type: string
  readonly Name: string
  readonly Rule: string
  readonly Mode: 'warn' | 'enforce'
  readonly Field: string
  readonly Reason: string
}

export interface PolicyCheckJson {
  readonly Violations: readonly PolicyViolationJson[]
  readonly Warnings: readonly string[]
}

export interface PolicyChangeJson extends PolicyCheckJson {
  /** Empty if the swarm already had this policy. */
  readonly Changes: readonly { readonly Rule: string; readonly Change: string }[]
}
