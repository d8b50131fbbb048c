/// <reference types="node" />

/**
 * Wraps a test function: gives it a new cluster, and prints the cluster's report if it throws.
 * `options` are as for {@link start}.
 */
export function withCluster<Args extends unknown[]>(
  test: (cluster: Cluster, ...args: Args) => unknown, options?: string | string[]
): (...args: Args) => Promise<void>

/**
 * Runs the binary that HIGHWATER_TEST_KIT names, or else `highwater-testkit` from the PATH.
 * `options` are those of the binary, such as `--nodes=5`.
 */
export function start(options?: string | string[]): Promise<Cluster>

export interface Cluster {
  /** The value for `bootstrap.servers`. */
  readonly bootstrap: string
  /** The addresses in `bootstrap`. */
  readonly brokers: string[]
  /** The URL of the HTTP API. */
  readonly control: string
  /** The listeners of each broker, as HOST:PORT. */
  readonly nodes: { id: number, kafka: string, mqtt: string }[]
  /** Runs an operation, and waits until it has taken effect. */
  call<Name extends keyof Operations>(operation: Name, ...args: Parameters<Operations[Name]>): Promise<ReturnType<Operations[Name]>>
  /** Returns what a `read_committed` consumer would read, ordered by partition and offset. */
  records(topic: string): Promise<StoredRecord[]>
  /** Stops the cluster. Rejects if a broker has panicked. */
  close(): Promise<void>
}

export interface StoredRecord<Bytes = Buffer> {
  partition: number
  offset: number
  timestamp: number
  key: Bytes | null
  value: Bytes | null
  headers: { key: string, value: Bytes | null }[]
}

/** An id, a role such as `controller` or `leader:orders/0`, or a list of these. */
export type Nodes = number | string | (number | string)[]

/** Selects the next `count` requests (default: 1) that match the given fields. */
export interface Requests { api?: string, topic?: string, client_id?: string, count?: number }

type OnNodes<Further = {}> = (args: { nodes: Nodes } & Further) => number[]

/** The operations, as described in Highwater's docs/users/testkit.md. */
export interface Operations {
  'kill': OnNodes
  'stop': OnNodes
  'start': OnNodes
  'pause': OnNodes
  'resume': OnNodes
  'power-loss': OnNodes
  'wipe': OnNodes
  'isolate': OnNodes
  'isolate-from-clients': OnNodes
  'split': OnNodes
  'block-link': (args: { source: Nodes, target: Nodes }) => null
  'slow-links': OnNodes<{ seconds: number }>
  'reset': OnNodes
  'disk-full': OnNodes
  'slow-disk': OnNodes<{ seconds: number }>
  'fail-syncs': OnNodes<{ count: number }>
  'fail-requests': (args: Requests & { api: string, error: string }) => number
  'delay-requests': (args: Requests & { seconds: number }) => number
  'drop-requests': (args?: Requests) => number
  'drop-responses': (args?: Requests) => number
  'matched': (args: { rule: number }) => number
  'chaos': (args: { seed: number, seconds: number }) => null
  'heal': () => null
  'advance': (args: { seconds: number }) => null
  'step-clock': (args: { seconds: number }) => null
  'create-topic': (args: { topic: string, partitions?: number, replicas?: number, settings?: Record<string, string | number | boolean> }) => null
  'records': (args: { topic: string }) => StoredRecord<string>[]
  'committed-offsets': (args: { group: string }) => { topic: string, partition: number, offset: number }[]
  'partitions': (args: { topic: string }) => { partition: number, leader: number | null, leader_epoch: number, replicas: number[], isr: number[] }[]
  'resolve': OnNodes
  'wait-until-healthy': () => null
  'events': () => { at: number, node: number | null, message: string }[]
  'timeline': (args: { title: string, failure?: string }) => string
  'report': (args: { title: string, failure?: string }) => string
}
