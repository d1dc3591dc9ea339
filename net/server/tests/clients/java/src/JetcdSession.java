import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.ClientBuilder;
import io.etcd.jetcd.Election;
import io.etcd.jetcd.KeyValue;
import io.etcd.jetcd.Lock;
import io.etcd.jetcd.Watch;
import io.etcd.jetcd.election.LeaderKey;
import io.etcd.jetcd.election.LeaderResponse;
import io.etcd.jetcd.election.NoLeaderException;
import io.etcd.jetcd.election.NotLeaderException;
import io.etcd.jetcd.lease.LeaseKeepAliveResponse;
import io.etcd.jetcd.op.Cmp;
import io.etcd.jetcd.op.CmpTarget;
import io.etcd.jetcd.op.Op;
import io.etcd.jetcd.options.GetOption;
import io.etcd.jetcd.options.LeaseOption;
import io.etcd.jetcd.options.PutOption;
import io.etcd.jetcd.options.WatchOption;
import io.etcd.jetcd.watch.WatchEvent;
import io.grpc.stub.StreamObserver;
import java.io.File;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeoutException;
import java.util.logging.LogManager;

/**
 * A session of jetcd against one server: keys, watches and leases, and the server's own locks and elections. Each step checks
 * what comes back.
 *
 * <p>JetcdSession [-cacert FILE] [-root PASSWORD] ENDPOINT; the options mean what they mean to the session in Go.
 */
public final class JetcdSession {
  private static final long TIMEOUT_SECONDS = 20;

  private final Client client;

  private JetcdSession(Client client) {
    this.client = client;
  }

  public static void main(String[] arguments) throws Exception {
    // Netty tells what machine it runs on.
    LogManager.getLogManager().reset();
    String authority = null;
    String password = null;
    int at = 0;
    for (; at + 1 < arguments.length; at += 2) {
      switch (arguments[at]) {
        case "-cacert" -> authority = arguments[at + 1];
        case "-root" -> password = arguments[at + 1];
        default -> throw new IllegalArgumentException(arguments[at]);
      }
    }
    ClientBuilder builder =
        Client.builder().endpoints((authority == null ? "http://" : "https://") + arguments[at]);
    if (authority != null) {
      File file = new File(authority);
      builder.sslContext(context -> context.trustManager(file));
    }
    if (password != null) {
      logIn(builder, password);
    }
    try (Client client = builder.build()) {
      JetcdSession session = new JetcdSession(client);
      session.keys();
      session.watch();
      session.leases();
      session.locks();
      session.elections();
      if (password != null) {
        soon(client.getAuthClient().authDisable());
      }
    }
    System.out.println("ok");
  }

  private static void logIn(ClientBuilder builder, String password) throws Exception {
    ByteSequence root = bytes("root");
    try (Client client = builder.build()) {
      soon(client.getAuthClient().userAdd(root, bytes(password)));
      soon(client.getAuthClient().roleAdd(root));
      soon(client.getAuthClient().userGrantRole(root, root));
      soon(client.getAuthClient().authEnable());
    }
    builder.user(root).password(bytes(password));
  }

  private void keys() throws Exception {
    soon(client.getKVClient().put(bytes("java/a"), bytes("1")));
    soon(client.getKVClient().put(bytes("java/b"), bytes("2")));
    GetOption prefix = GetOption.builder().isPrefix(true).build();
    List<KeyValue> found = soon(client.getKVClient().get(bytes("java/"), prefix)).getKvs();
    same(List.of("java/a=1", "java/b=2"), found.stream().map(JetcdSession::text).toList());
    Cmp right = new Cmp(bytes("java/a"), Cmp.Op.EQUAL, CmpTarget.value(bytes("1")));
    Op write = Op.put(bytes("java/a"), bytes("3"), PutOption.DEFAULT);
    same(true, soon(client.getKVClient().txn().If(right).Then(write).commit()).isSucceeded());
    same(false, soon(client.getKVClient().txn().If(right).Then(write).commit()).isSucceeded());
    System.out.println("keys");
  }

  private void watch() throws Exception {
    BlockingQueue<String> shown = new LinkedBlockingQueue<>();
    WatchOption option =
        WatchOption.builder().isPrefix(true).withPrevKV(true).withCreateNotify(true).build();
    try (Watch.Watcher watcher =
        client
            .getWatchClient()
            .watch(
                bytes("java/w/"),
                option,
                answer -> {
                  if (answer.isCreatedNotify()) {
                    shown.add("begins");
                  }
                  for (WatchEvent event : answer.getEvents()) {
                    shown.add(event.getEventType() + " " + text(event.getKeyValue()));
                  }
                })) {
      same("begins", next(shown));
      soon(client.getKVClient().put(bytes("java/w/a"), bytes("1")));
      soon(client.getKVClient().delete(bytes("java/w/a")));
      same("PUT java/w/a=1", next(shown));
      same("DELETE java/w/a=", next(shown));
    }
    System.out.println("watch");
  }

  private void leases() throws Exception {
    long lease = grant();
    PutOption held = PutOption.builder().withLeaseId(lease).build();
    soon(client.getKVClient().put(bytes("java/l"), bytes("1"), held));
    same(600L, soon(client.getLeaseClient().keepAliveOnce(lease)).getTTL());
    BlockingQueue<Long> renewed = new LinkedBlockingQueue<>();
    try (var kept = client.getLeaseClient().keepAlive(lease, gather(renewed))) {
      same(600L, next(renewed));
    }
    LeaseOption keys = LeaseOption.builder().withAttachedKeys().build();
    same(1, soon(client.getLeaseClient().timeToLive(lease, keys)).getKeys().size());
    soon(client.getLeaseClient().revoke(lease));
    same(0L, soon(client.getKVClient().get(bytes("java/l"))).getCount());
    System.out.println("leases");
  }

  private void locks() throws Exception {
    Lock lock = client.getLockClient();
    ByteSequence name = bytes("java/lock");
    long first = grant();
    long second = grant();
    long third = grant();
    ByteSequence held = soon(lock.lock(name, first)).getKey();
    same("java/lock/" + Long.toHexString(first), held.toString(UTF_8));
    same(held, soon(lock.lock(name, first)).getKey());
    var waiting = lock.lock(name, second);
    waits(waiting);
    soon(lock.unlock(held));
    soon(waiting);
    // Who holds the lock goes with its lease.
    var next = lock.lock(name, third);
    waits(next);
    soon(client.getLeaseClient().revoke(second));
    soon(lock.unlock(soon(next).getKey()));
    System.out.println("locks");
  }

  private void elections() throws Exception {
    Election election = client.getElectionClient();
    ByteSequence name = bytes("java/election");
    long first = grant();
    long second = grant();
    same(NoLeaderException.class, refused(election.leader(name)));
    LeaderKey leader = soon(election.campaign(name, first, bytes("one"))).getLeader();
    BlockingQueue<String> observed = new LinkedBlockingQueue<>();
    election.observe(
        name,
        new Election.Listener() {
          @Override
          public void onNext(LeaderResponse answer) {
            observed.add(text(answer.getKv()).split("=")[1]);
          }

          @Override
          public void onError(Throwable error) {
            observed.add(error.toString());
          }

          @Override
          public void onCompleted() {}
        });
    same("one", next(observed));
    var waiting = election.campaign(name, second, bytes("two"));
    waits(waiting);
    soon(election.proclaim(leader, bytes("still one")));
    same("still one", next(observed));
    soon(election.resign(leader));
    LeaderKey successor = soon(waiting).getLeader();
    same("two", next(observed));
    same(NotLeaderException.class, refused(election.proclaim(leader, bytes("again"))));
    same("java/election/" + Long.toHexString(second) + "=two", text(soon(election.leader(name)).getKv()));
    soon(election.resign(successor));
    System.out.println("elections");
  }

  private long grant() throws Exception {
    return soon(client.getLeaseClient().grant(600)).getID();
  }

  private static StreamObserver<LeaseKeepAliveResponse> gather(BlockingQueue<Long> into) {
    return new StreamObserver<>() {
      @Override
      public void onNext(LeaseKeepAliveResponse answer) {
        into.add(answer.getTTL());
      }

      @Override
      public void onError(Throwable error) {
        error.printStackTrace();
      }

      @Override
      public void onCompleted() {}
    };
  }

  private static ByteSequence bytes(String text) {
    return ByteSequence.from(text, UTF_8);
  }

  private static String text(KeyValue pair) {
    return pair.getKey().toString(UTF_8) + "=" + pair.getValue().toString(UTF_8);
  }

  private static <T> T soon(CompletableFuture<T> answer) throws Exception {
    return answer.get(TIMEOUT_SECONDS, SECONDS);
  }

  private static <T> T next(BlockingQueue<T> queue) throws Exception {
    return Objects.requireNonNull(queue.poll(TIMEOUT_SECONDS, SECONDS), "nothing comes");
  }

  /** Checks that an answer does not come for a moment. */
  private static void waits(CompletableFuture<?> answer) throws Exception {
    try {
      answer.get(200, MILLISECONDS);
    } catch (TimeoutException expected) {
      return;
    }
    throw new AssertionError("this did not wait");
  }

  /** What jetcd makes of an error that has to come. */
  private static Class<?> refused(CompletableFuture<?> answer) throws Exception {
    try {
      soon(answer);
    } catch (ExecutionException error) {
      return error.getCause().getClass();
    }
    throw new AssertionError("this was not refused");
  }

  private static void same(Object expected, Object actual) {
    if (!expected.equals(actual)) {
      throw new AssertionError(actual + ", not " + expected);
    }
  }
}
