import io.fabric8.kubernetes.api.model.NamespaceBuilder;
import io.fabric8.kubernetes.api.model.Secret;
import io.fabric8.kubernetes.api.model.SecretBuilder;
import io.fabric8.kubernetes.api.model.SecretList;
import io.fabric8.kubernetes.client.KubernetesClient;
import io.fabric8.kubernetes.client.KubernetesClientBuilder;
import io.fabric8.kubernetes.client.dsl.NonNamespaceOperation;
import io.fabric8.kubernetes.client.dsl.Resource;
import io.fabric8.kubernetes.client.extended.leaderelection.LeaderCallbacks;
import io.fabric8.kubernetes.client.extended.leaderelection.LeaderElectionConfigBuilder;
import io.fabric8.kubernetes.client.extended.leaderelection.resourcelock.LeaseLock;
import io.fabric8.kubernetes.client.informers.ResourceEventHandler;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/**
 * Uses the fabric8 client as an operator does, with its default settings and the file in $KUBECONFIG.
 * Prints a line for each check that passes, and exits with 1 at the first that fails.
 */
public final class Checks {
  /** The time for a step that must succeed, on a busy machine. */
  private static final long TIMEOUT_SECONDS = 60;

  private final KubernetesClient client;
  private final String namespace;
  private final NonNamespaceOperation<Secret, SecretList, Resource<Secret>> secrets;

  private Checks(KubernetesClient client) {
    var wanted = new NamespaceBuilder().withNewMetadata().withGenerateName("fabric8-").endMetadata().build();
    this.client = client;
    this.namespace = client.resource(wanted).create().getMetadata().getName();
    this.secrets = client.secrets().inNamespace(namespace);
  }

  public static void main(String[] arguments) {
    try (var client = new KubernetesClientBuilder().build()) {
      var checks = new Checks(client);
      checks.list();
      System.out.println("passed: a list");
      checks.informer();
      System.out.println("passed: an informer");
      checks.waitUntilCondition();
      System.out.println("passed: waitUntilCondition");
      checks.leaderElection();
      System.out.println("passed: a leader election");
    } catch (Exception | AssertionError error) {
      error.printStackTrace();
      System.exit(1);
    }
    System.exit(0);
  }

  private void list() {
    create("first", "listed");
    create("second", "listed");
    create("third", "other");

    var listed = secrets.withLabel("state", "listed").list().getItems();
    expect(List.of("first listed", "second listed"), listed.stream().map(Checks::describe).toList());
    expect(Map.of("key", "dmFsdWU="), listed.get(0).getData());
    secrets.delete();
  }

  private void informer() throws Exception {
    BlockingQueue<String> events = new LinkedBlockingQueue<>();
    create("early", "new");

    try (var informer = secrets.runnableInformer(0)) {
      informer.addEventHandler(new ResourceEventHandler<Secret>() {
        @Override
        public void onAdd(Secret secret) {
          events.add("added " + describe(secret));
        }

        @Override
        public void onUpdate(Secret before, Secret after) {
          events.add("updated " + describe(after));
        }

        @Override
        public void onDelete(Secret secret, boolean wasMissedByWatch) {
          events.add((wasMissedByWatch ? "missed " : "deleted ") + describe(secret));
        }
      });
      informer.start().toCompletableFuture().get(TIMEOUT_SECONDS, TimeUnit.SECONDS);
      expectNext("added early new", events);

      create("late", "new");
      expectNext("added late new", events);
      setState("late", "changed");
      expectNext("updated late changed", events);
      secrets.withName("late").delete();
      expectNext("deleted late changed", events);
      expect(List.of("early new"), informer.getStore().list().stream().map(Checks::describe).toList());
    }
  }

  private void waitUntilCondition() throws Exception {
    create("awaited", "pending");

    // The Secret changes only after the condition has seen its first state, so the change needs the watch.
    var sawPending = new CompletableFuture<Void>();
    var changed = sawPending.thenRunAsync(() -> setState("awaited", "ready"));
    var ready = secrets.withName("awaited").waitUntilCondition(secret -> {
      sawPending.complete(null);
      return secret != null && describe(secret).equals("awaited ready");
    }, TIMEOUT_SECONDS, TimeUnit.SECONDS);

    changed.get(TIMEOUT_SECONDS, TimeUnit.SECONDS);
    expect("awaited ready", describe(ready));
  }

  private void leaderElection() throws Exception {
    BlockingQueue<String> leaders = new LinkedBlockingQueue<>();
    BlockingQueue<String> seenBySecond = new LinkedBlockingQueue<>();

    var first = startCandidate("first", leaders, new LinkedBlockingQueue<>());
    expectNext("first", leaders);
    var second = startCandidate("second", leaders, seenBySecond);
    expectNext("first", seenBySecond);
    expect("first", leaseHolder());
    expect(List.of(), List.copyOf(leaders));

    first.cancel(true);
    expectNext("second", leaders);
    expect("second", leaseHolder());
    second.cancel(true);
  }

  /** The candidate adds its own name to `leaders` when it leads, and that of each leader to `seen`. */
  private CompletableFuture<?> startCandidate(
      String name, BlockingQueue<String> leaders, BlockingQueue<String> seen) {
    var config = new LeaderElectionConfigBuilder()
        .withName("election")
        .withLock(new LeaseLock(namespace, "election", name))
        .withLeaseDuration(Duration.ofSeconds(40))
        .withRenewDeadline(Duration.ofSeconds(30))
        .withRetryPeriod(Duration.ofMillis(500))
        .withReleaseOnCancel(true)
        .withLeaderCallbacks(new LeaderCallbacks(() -> leaders.add(name), () -> {}, seen::add))
        .build();
    return client.leaderElector().withConfig(config).build().start();
  }

  private String leaseHolder() {
    return client.leases().inNamespace(namespace).withName("election").get().getSpec().getHolderIdentity();
  }

  private void create(String name, String state) {
    var secret = new SecretBuilder()
        .withNewMetadata().withName(name).addToLabels("state", state).endMetadata()
        .addToStringData("key", "value")
        .build();
    secrets.resource(secret).create();
  }

  private void setState(String name, String state) {
    secrets.withName(name).edit(
        secret -> new SecretBuilder(secret).editMetadata().addToLabels("state", state).endMetadata().build());
  }

  private static String describe(Secret secret) {
    return secret.getMetadata().getName() + " " + secret.getMetadata().getLabels().get("state");
  }

  private static void expectNext(String expected, BlockingQueue<String> queue) throws InterruptedException {
    expect(expected, queue.poll(TIMEOUT_SECONDS, TimeUnit.SECONDS));
  }

  private static void expect(Object expected, Object actual) {
    if (!Objects.equals(expected, actual)) {
      throw new AssertionError("expected " + expected + ", but got " + actual);
    }
  }
}
