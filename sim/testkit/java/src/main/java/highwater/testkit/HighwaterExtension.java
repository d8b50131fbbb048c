package highwater.testkit;

import java.util.Map;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;
import org.junit.platform.commons.support.AnnotationSupport;
import org.opentest4j.TestAbortedException;

/** Implements {@link Highwater}. */
final class HighwaterExtension implements ParameterResolver, AfterEachCallback, AfterAllCallback {
    private static final ExtensionContext.Namespace NAMESPACE = ExtensionContext.Namespace.create(Highwater.class);

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        return parameter.getParameter().getType() == Cluster.class;
    }

    @Override
    public Object resolveParameter(ParameterContext parameter, ExtensionContext context) {
        var store = context.getStore(NAMESPACE);
        if (store.get(Cluster.class) == null) store.put(Cluster.class, new Cluster(options(context)));
        return store.get(Cluster.class);
    }

    @Override
    public void afterEach(ExtensionContext context) {
        var store = context.getStore(NAMESPACE);
        Cluster cluster = store.get(Cluster.class, Cluster.class);
        Throwable failure = context.getExecutionException().orElse(null);
        // Unlike get, remove does not find the cluster of an enclosing context, which must keep running.
        try (Cluster own = store.remove(Cluster.class, Cluster.class)) {
            if (cluster == null || failure == null || failure instanceof TestAbortedException) return;
            var arguments = Map.of("title", context.getDisplayName(), "failure", "%.2000s".formatted(failure));
            System.err.println(cluster.call("report", arguments).asString());
        }
    }

    @Override
    public void afterAll(ExtensionContext context) {
        afterEach(context);
    }

    private static String[] options(ExtensionContext context) {
        return AnnotationSupport.findAnnotation(context.getElement(), Highwater.class)
                .map(Highwater::value)
                .orElseGet(() -> options(context.getParent().orElseThrow()));
    }
}
