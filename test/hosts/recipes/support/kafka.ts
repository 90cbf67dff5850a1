/** Runs Apache Kafka and Kafka Connect for one test, with their own ports and data, on loopback. */
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Kafka, logLevel, Partitioners, type ITopicConfig, type Message } from 'kafkajs';

import { freePort } from '../../../../infra/dev/processes.ts';
import { findPeer } from '../../../support/peers.ts';
import { startProgram, type Program } from '../../../support/program.ts';
import { createFolder } from '../../support/sample-app.ts';
import { endAfterTest } from './rabbitmq.ts';

export const KAFKA_LOGIN = { KAFKA_USERNAME: 'shop', KAFKA_PASSWORD: 'the-right-password' };

/** These make Java start sooner, and keep it small. */
const JAVA_FLAGS = ['-Xmx512m', '-XX:TieredStopAtLevel=1', '-XX:+UseSerialGC'];

function startJava(cwd: string, args: readonly string[]): Program {
  const classPath = ['-cp', join(findPeer('kafka'), '*')];
  const program = startProgram('java', [...JAVA_FLAGS, ...classPath, ...args], {
    cwd,
    env: { PATH: process.env['PATH'], LANG: 'C.UTF-8' },
  });
  endAfterTest(program);
  return program;
}

export async function killProgram(program: Program | undefined): Promise<void> {
  program?.signal('SIGKILL');
  await program?.exit;
}

/** Starts a broker that creates no topic by itself. It keeps its data when it is killed. */
export async function startKafka() {
  const folder = createFolder();
  const [address, saslAddress, controller] = [
    `127.0.0.1:${await freePort()}`,
    `127.0.0.1:${await freePort()}`,
    `127.0.0.1:${await freePort()}`,
  ];
  writeFileSync(
    join(folder, 'server.properties'),
    `process.roles=broker,controller
    node.id=1
    controller.quorum.voters=1@${controller}
    controller.listener.names=CONTROLLER
    listeners=PLAINTEXT://${address},SASL_PLAINTEXT://${saslAddress},CONTROLLER://${controller}
    listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
    sasl.enabled.mechanisms=SCRAM-SHA-512
    listener.name.sasl_plaintext.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
    log.dirs=data
    log.cleaner.dedupe.buffer.size=2097152
    auto.create.topics.enable=false
    offsets.topic.replication.factor=1
    offsets.topic.num.partitions=1
    group.initial.rebalance.delay.ms=0
    initial.broker.registration.timeout.ms=600000`,
  );
  const user = `SCRAM-SHA-512=[name=${KAFKA_LOGIN.KAFKA_USERNAME},password=${KAFKA_LOGIN.KAFKA_PASSWORD}]`;
  const format =
    'format --config server.properties --cluster-id leasehold-test-0000000 --add-scram';
  const formatter = startJava(folder, ['kafka.tools.StorageTool', ...format.split(' '), user]);
  if ((await formatter.exit) !== 0) throw new Error(formatter.output());

  let server: Program | undefined;
  const start = async () => {
    server = startJava(folder, ['kafka.Kafka', 'server.properties']);
    await server.until('Kafka Server started');
  };
  await start();
  const patience = { connectionTimeout: 60_000, requestTimeout: 120_000 };
  const client = new Kafka({ brokers: [address], logLevel: logLevel.NOTHING, ...patience });
  return {
    /** Needs no password. */
    address,
    saslAddress,
    start,
    kill: () => killProgram(server),
    createTopics: async (...topics: ITopicConfig[]) => {
      const admin = client.admin();
      await admin.connect();
      await admin.createTopics({ topics, timeout: 120_000, waitForLeaders: false });
      await admin.disconnect();
    },
    send: async (topic: string, message: Message) => {
      const producer = client.producer({ createPartitioner: Partitioners.DefaultPartitioner });
      await producer.connect();
      await producer.send({ topic, messages: [message] });
      await producer.disconnect();
    },
  };
}

/**
 * Prepares a standalone worker with Debezium, which is down until you call `start`. It keeps its
 * offsets when it is killed.
 */
export async function createConnect(broker: string, connector: string) {
  const folder = createFolder();
  const url = `http://127.0.0.1:${await freePort()}`;
  writeFileSync(
    join(folder, 'worker.properties'),
    `bootstrap.servers=${broker}
    listeners=${url}
    plugin.path=${join(folder, 'plugins')}
    plugin.discovery=service_load
    key.converter=org.apache.kafka.connect.json.JsonConverter
    value.converter=org.apache.kafka.connect.json.JsonConverter
    offset.storage.file.filename=offsets
    offset.flush.interval.ms=10000`,
  );
  mkdirSync(join(folder, 'plugins'));
  symlinkSync(findPeer('debezium'), join(folder, 'plugins/debezium'));
  writeFileSync(join(folder, 'connector.properties'), `name=outbox\n${connector}`);
  let worker: Program | undefined;
  return {
    url,
    /** Such as `RUNNING` or `FAILED`. Rejects while the worker starts. */
    readTaskState: async () => {
      const response = await fetch(`${url}/connectors/outbox/tasks/0/status`);
      return ((await response.json()) as { state?: string }).state;
    },
    output: () => worker?.output() ?? '',
    start: () => {
      const main = 'org.apache.kafka.connect.cli.ConnectStandalone';
      return (worker = startJava(folder, [main, 'worker.properties', 'connector.properties']));
    },
    kill: () => killProgram(worker),
  };
}
