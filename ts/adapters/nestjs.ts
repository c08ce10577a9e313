/**
 * A module for NestJS: the application has a node, which starts and closes with it.
 *
 *     imports: [RaftKvModule.forRoot({ zone: "a", options: { dataDir: "./data" } })]
 *
 * Whatever asks for `RaftKvNode` is given it.
 */
import type {
  DynamicModule,
  FactoryProvider,
  ModuleMetadata,
  OnApplicationShutdown,
} from "@nestjs/common";
import type { KeyRefusal, LeaderHook, Policy, RaftOptions, ValuePerKey } from "../index.ts";
import { checkOptions, invalid } from "../parts/given.ts";
import {
  type ServiceNode,
  type ServiceNodeOptions,
  serviceNode,
  startServiceNode,
} from "../parts/service-node.ts";

export type { ServiceNode, ServiceNodeOptions };

/** What gives the options of the node once other providers are there. */
export type RaftKvAsyncOptions = Pick<ModuleMetadata, "imports"> &
  Pick<FactoryProvider<ServiceNodeOptions>, "inject" | "useFactory">;

/** The application's node, to be injected. */
export class RaftKvNode implements ServiceNode, OnApplicationShutdown {
  /** What `RaftFleet` is for the process's default node. */
  readonly fleet: ServiceNode["fleet"];
  /** What `RaftKV` is for it, and what parts and adapters take as their option `kv`. */
  readonly kv: ServiceNode["kv"];

  /** @internal made by `RaftKvModule` */
  constructor({ fleet, kv }: ServiceNode) {
    this.fleet = fleet;
    this.kv = kv;
  }

  /** Called by NestJS after the last request is answered. */
  async onApplicationShutdown(): Promise<void> {
    await this.fleet.close();
  }
}

/** What a keyspace of `RaftKvModule.forFeature` is injected by: `@Inject(keyspaceToken("visits"))`. */
export function keyspaceToken(name: string): string {
  return `raft-kv keyspace ${name}`;
}

/** See the head of this file. */
// biome-ignore lint/complexity/noStaticOnlyClass: NestJS knows modules by their classes.
export class RaftKvModule {
  /** Gives the whole application a node. The application fails to start with `INVALID_OPTION`, and as `activate`. */
  static forRoot(options: ServiceNodeOptions): DynamicModule {
    return RaftKvModule.forRootAsync({ useFactory: () => options });
  }

  /** The same with options that other providers have a part in. @throws `INVALID_OPTION` */
  static forRootAsync(options: RaftKvAsyncOptions): DynamicModule {
    checkOptions(options, ["imports", "inject", "useFactory"]);
    const { imports = [], inject = [], useFactory } = options;
    if (typeof useFactory !== "function") {
      throw invalid("The option useFactory", useFactory, "a function that gives the options");
    }
    const node: FactoryProvider<RaftKvNode> = {
      provide: RaftKvNode,
      inject,
      useFactory: async (...injected) => {
        const given = await useFactory(...injected);
        const opened = serviceNode(given);
        await startServiceNode(opened, given);
        return new RaftKvNode(opened);
      },
    };
    return { module: RaftKvModule, global: true, imports, providers: [node], exports: [node] };
  }

  /** Opens a keyspace for the module that imports this; takes what `openKeyspace` does. */
  static forFeature<Value, K, Command, Ret, Query, QueryRet>(
    name: string,
    module: ValuePerKey<Value, K, Command, Ret, Query, QueryRet> & KeyRefusal<K>,
    hook: LeaderHook<Value, K, Command, Ret, Query, QueryRet> | null,
    policy: Policy,
    raftOptions?: RaftOptions,
  ): DynamicModule {
    const keyspace: FactoryProvider = {
      provide: keyspaceToken(name),
      inject: [RaftKvNode],
      useFactory: ({ kv }: RaftKvNode) => kv.openKeyspace(name, module, hook, policy, raftOptions),
    };
    return { module: RaftKvModule, providers: [keyspace], exports: [keyspace] };
  }
}
