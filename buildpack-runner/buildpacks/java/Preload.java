import java.io.DataInputStream;
import java.io.IOException;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.jar.JarFile;

/** Lists the classes that a jar's main class refers to, nearest first, for the JVM to archive. None is initialized, so no code of the app runs. */
public class Preload {
    /** Each takes about 5 KB of the slug and of a job's memory. */
    static final int CLASSES_MAX = 3000;

    public static void main(String[] args) throws IOException {
        var queue = new ArrayDeque<String>();
        try (var jar = new JarFile(args[0])) {
            queue.add(jar.getManifest().getMainAttributes().getValue("Main-Class").trim().replace('.', '/'));
        }
        var seen = new HashSet<>(queue);
        var loader = ClassLoader.getSystemClassLoader();
        int count = 0;
        while (count < CLASSES_MAX && !queue.isEmpty()) {
            String name = queue.remove();
            try {
                Class<?> loaded = Class.forName(name.replace('/', '.'), false, loader);
                count++;
                System.out.println(name);
                // The JDK's own archive has its core, whose references lead to most of the JDK.
                if (!"java.base".equals(loaded.getModule().getName())) {
                    references(loaded, name).stream().filter(seen::add).forEach(queue::add);
                }
            } catch (ClassNotFoundException | LinkageError | IOException | SecurityException optional) {
                // Libraries refer to others that the app does not have.
            }
        }
    }

    /** The classes in a class file's constant pool. */
    static List<String> references(Class<?> loaded, String name) throws IOException {
        var names = new ArrayList<String>();
        var file = loaded.getResourceAsStream("/" + name + ".class");
        if (file == null) {
            return names;
        }
        try (var in = new DataInputStream(new java.io.BufferedInputStream(file))) {
            in.readLong();
            var texts = new String[in.readUnsignedShort()];
            var classes = new ArrayList<Integer>();
            for (int at = 1; at < texts.length; at++) {
                switch (in.readUnsignedByte()) {
                    case 1: texts[at] = in.readUTF(); break;
                    case 7: classes.add(in.readUnsignedShort()); break;
                    // A long or a double takes two places.
                    case 5: case 6: in.readLong(); at++; break;
                    case 8: case 16: case 19: case 20: in.readShort(); break;
                    case 15: in.readByte(); in.readShort(); break;
                    default: in.readInt();
                }
            }
            classes.stream().map(at -> texts[at]).filter(text -> !text.startsWith("[")).forEach(names::add);
        }
        return names;
    }
}
