// Runs one Java client test: `Main BOOTSTRAP CLAIM`. On failure, prints one line and exits with code 1.

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.util.List;

class Main {
    /** The test classes. A test is a static method that takes a World, or a Cluster if it needs several brokers. */
    static final List<Class<?>> CLAIMS = List.of(Records.class, Groups.class, Administration.class,
        Transactions.class, TransactionTools.class, Moves.class, Brokers.class, Traffic.class, Loss.class,
        ShareGroups.class);

    public static void main(String[] arguments) throws Exception {
        String bootstrap = arguments[0];
        String claim = arguments[1];
        for (Class<?> holder : CLAIMS) {
            for (Method method : holder.getDeclaredMethods()) {
                if (method.getName().equals(claim)) {
                    System.exit(holds(method, bootstrap) ? 0 : 1);
                }
            }
        }
        throw new IllegalArgumentException("no claim " + claim);
    }

    static boolean holds(Method method, String bootstrap) throws IllegalAccessException {
        boolean needsCluster = method.getParameterTypes()[0] == Cluster.class;
        try (World world = needsCluster ? new Cluster(bootstrap) : new World(bootstrap)) {
            method.invoke(null, world);
            return true;
        } catch (InvocationTargetException error) {
            Throwable cause = error.getCause();
            StackTraceElement where = cause.getStackTrace().length > 0 ? cause.getStackTrace()[0] : null;
            for (StackTraceElement element : cause.getStackTrace()) {
                if (!element.getClassName().contains(".")) {
                    where = element;
                    break;
                }
            }
            System.err.println(cause + " at " + where);
            return false;
        }
    }
}
